package mesh_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestDialNeedsAListener(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 2, clustertest.Options{})
		a, b := c.Node(0).Mesh(), c.Node(1).Mesh()
		wantRefusal := func(when string) {
			_, err := a.Dial(t.Context(), b.Self(), "files")
			if e, ok := errors.AsType[*mesh.NodeError](err); !ok || e.Node != b.Self() || !errors.Is(err, mesh.ErrNoHandler) {
				t.Errorf("%s: got %v, want a NodeError with ErrNoHandler", when, err)
			}
		}
		wantRefusal("before ListenService")

		listener, err := b.ListenService("files")
		if err != nil {
			t.Fatal(err)
		}
		conn, err := a.Dial(t.Context(), b.Self(), "files")
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
		listener.Close()
		wantRefusal("after the listener's Close")
	})
}
