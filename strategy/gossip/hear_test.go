package gossip

import (
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
)

// A new node hears only the public copy of a heartbeat, because its other sockets aren't open yet. It then gets the
// next heartbeat on three paths.
func TestOnlyTheBestAddressIsReportedOnce(t *testing.T) {
	private := message{ID: "a", Node: "10.0.0.2:4370", Self: "10.0.0.2:4370"}
	public := message{ID: "a", Node: "203.0.113.2:4370", Self: private.Self}

	var reported []cluster.Node
	g := &gossiper{Interval: defaultInterval, started: time.Now(), heard: map[string]peer{}}
	g.d.Report = func(a cluster.Answer) { reported = append(reported, a.Nodes...) }
	g.hear(g.started, []message{public})
	g.hear(g.started.Add(firstDelay), []message{public, private, private})

	if !slices.Equal(reported, []cluster.Node{private.Node}) {
		t.Errorf("got %q; want %s", reported, private.Node)
	}
}
