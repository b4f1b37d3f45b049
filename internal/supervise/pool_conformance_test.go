package supervise

import (
	"context"
	"fmt"
	"testing"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/testkit/faketransport"
	"github.com/libcluster-go/cluster/internal/testkit/transporttest"
	"github.com/libcluster-go/cluster/transport"
)

// TestFuncsConformance checks that the three functions of a topology make a connector.
func TestFuncsConformance(t *testing.T) {
	no := "the three functions only list names"
	transporttest.Test(t, transporttest.Harness{
		Cannot: transporttest.Cannot{Alias: no, Instance: no, Leave: no, Stranger: no, Announce: no},
		New: func(t testing.TB) transporttest.Network {
			t.Helper()
			w := faketransport.New()
			w.Name("partial:1", "node1:1", "down:1")
			w.Name("unresolved:1")
			w.Hang("silent:1")
			return transporttest.Network{
				Start: func(i int) (linkapi.Connector, func()) {
					n, err := w.Join(transport.Node(fmt.Sprintf("node%d:1", i)))
					if err != nil {
						t.Fatal(err)
					}
					f := newPoolConnector(Functions{
						Connect: n.Connect, Disconnect: n.Disconnect, Self: n.Self(),
						ListNodes: func(context.Context) (nodes []transport.Node, err error) {
							for _, l := range n.Links() {
								nodes = append(nodes, l.Node)
							}
							return nodes, nil
						},
					})
					return f, func() { _ = n.Close() }
				},
				Crash: func() { w.Transport("node1:1").Crash() }, Partial: "partial:1", Unresolved: "unresolved:1", Silent: "silent:1",
			}
		},
	})
}
