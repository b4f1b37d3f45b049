//go:build !go1.27 || !goexperiment.jsonv2

package keyed

import "reflect"

// Package json calls these methods only since Go 1.27; the earlier GOEXPERIMENT=jsonv2 isn't supported. Looking them up
// by name would need no build tags, but would make the linker keep the unused methods of the whole program.

func hasMarshalJSONTo(reflect.Type) bool     { return false }
func hasUnmarshalJSONFrom(reflect.Type) bool { return false }
