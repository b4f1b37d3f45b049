//go:build older

package main

// This file replaces the code that older versions of the library can't compile. The
// program that -against builds is only a child, and only measures the default mesh.

import (
	"context"
	"errors"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func (e *meshEndpoint) links() int {
	type lister interface {
		ListNodes(ctx context.Context) ([]transport.Node, error)
	}
	if m, ok := any(e.mesh).(lister); ok { // cheaper than Peers
		nodes, _ := m.ListNodes(context.Background()) // never fails
		return len(nodes)
	}
	return len(e.mesh.Peers())
}

func runInline(*mesh.Config) {}

func runScale([]string) error { return errors.ErrUnsupported }

// Scale is never called. It embeds Node because package rpc wants methods.
type Scale struct{ Node }
