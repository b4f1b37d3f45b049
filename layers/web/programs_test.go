package web_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/web"
)

// otherPrograms takes each peer for another program. The suite e2e/rollouts has real ones.
type otherPrograms struct{ layer.Mesh }

func (otherPrograms) IsOtherService(string) bool { return true }

// Node 0 has the route of rooms, and gets a request for a room that node 1 owns.
func TestOwnerWithOtherPatterns(t *testing.T) {
	for name, tt := range map[string]struct {
		pattern      string // that of node 1
		otherProgram bool
		isOlder      bool // node 1 doesn't say which patterns it has
		code         int
		node         string
	}{
		"a release widens its only pattern":     {pattern: "/rooms/{id}/{rest...}", code: 200, node: "1"},
		"a release replaces its only pattern":   {pattern: "/games/{id}/", code: 200, node: "0"},
		"another program":                       {pattern: "/jobs/{id}/", otherProgram: true, code: 503},
		"another program that matches anything": {pattern: "/{id}/", otherProgram: true, code: 503},
		"another program with the same route":   {pattern: "/rooms/{name}/", otherProgram: true, code: 200, node: "1"},
		"an older version of the library":       {pattern: "/games/{id}/", isOlder: true, code: 200, node: "1"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, echo, func(n *clustertest.Node, _ *http.Server, o *web.Options) {
					if core := layer.CoreOf(n.Supervisor); tt.otherProgram {
						core.Mesh = otherPrograms{core.Mesh}
					}
					if n.Index == 1 {
						o.Routes[0].Pattern = tt.pattern
					}
				})
				if tt.isOlder {
					testutil.Must(t, s.Node(1).Mesh().Respond("$http-patterns", nil))
				}

				got := send(s.client(0), request("POST", s.room(1), strings.NewReader("a move")))
				if got.code != tt.code || got.node != tt.node || got.code == 200 && got.body != "a move" {
					t.Errorf("got %+v; want %d from node %q", got, tt.code, tt.node)
				}
			})
		})
	}
}
