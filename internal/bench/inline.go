//go:build !older

package main

import "github.com/libcluster-go/cluster/transport/mesh"

// runInline has the handler and the responder of subject run on the reading goroutine.
func runInline(cfg *mesh.Config) {
	cfg.Inline = []string{subject}
}
