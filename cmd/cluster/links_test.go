package main

import (
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

// Discovery drops a pod that was deleted by force while it's still stopping, and DNS hides unready nodes.
func TestOnlyAReadyUnlistedNodeMayBeAnotherCluster(t *testing.T) {
	for state, want := range map[transport.State]bool{transport.Ready: true, transport.NotReady: false, transport.Stopping: false} {
		var a, b node
		a.Member = transport.Member{Node: "10.0.0.1:4370", Instance: "a", State: transport.Ready}
		b.Member, b.unlisted = transport.Member{Node: "10.0.0.2:4370", Instance: "b", State: state}, true
		a.Links = []linkapi.Link{{Node: b.Node, Instance: b.Instance}}
		b.Links = []linkapi.Link{{Node: a.Node, Instance: a.Instance}}

		s := survey{nodes: []node{a, b}}
		checks := s.checkLinks(source{})
		if len(checks) != 1 || strings.Contains(checks[0].Note, "LIBCLUSTER_NAME") != want {
			t.Errorf("the node is %s: got %+v; want advice to rename a cluster: %t", state, checks, want)
		}
	}
}
