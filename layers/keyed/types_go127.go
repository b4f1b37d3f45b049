//go:build go1.27 && goexperiment.jsonv2

package keyed

import (
	"encoding/json/v2"
	"reflect"
)

func hasMarshalJSONTo(t reflect.Type) bool     { return is[json.MarshalerTo](t) }
func hasUnmarshalJSONFrom(t reflect.Type) bool { return is[json.UnmarshalerFrom](t) }
