package rules_test

import (
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestExplain(t *testing.T) {
	t.Parallel()
	const linked = "a:1 has been linked since T\ntopology test has listed alias:1 since T\n" +
		"a:1 and b:1 are not linked with each other\nall other peers see it, as far as this node knows"
	tests := []struct {
		name string
		node cluster.Node
		want string
	}{
		{"linked", "a:1", linked},
		{"linked, by an alias", "alias:1", linked},
		{"down", "down:1", "topology test has listed down:1 since T; it isn't linked\nattempt N to link it failed, the next one is at T: memory: connection refused: down:1"},
		{"known from a peer", "cut:1", "no topology lists cut:1, but peers report it\nattempt N to link it failed, the next one is at T: memory: unreachable: cut:1"},
		{"unknown", "x:1", "x:1 is unknown: no topology lists it, and no linked node reports it"},
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a:1", "cut:1")
		w.net.Name("alias:1", "a:1")
		w.net.Cut("me:1", "cut:1")
		w.link("a:1", "cut:1")
		src := w.startOne(cluster.WithTransport(&fakeAgreement{
			Transport: w.me, agree: transport.Agreement{Apart: []transport.Pair{{"a:1", "b:1"}}},
		}))
		src.report(list("alias:1", "down:1"))
		for _, tt := range tests {
			got := regexp.MustCompile(`(\d+-\d+-\d+ )?\d+:\d+:\d+`).ReplaceAllString(w.sup.Explain(tt.node), "T")
			got = regexp.MustCompile(`attempt \d+`).ReplaceAllString(got, "attempt N")
			if got != tt.want {
				t.Errorf("%s:\n%s\nwant\n%s", tt.name, got, tt.want)
			}
		}
	})
}

func TestExplainSaysWhatTheErrorMeans(t *testing.T) {
	t.Parallel()
	start := func(secret, name string, hosts ...string) *cluster.Supervisor {
		sup, err := cluster.Start(t.Context(), []cluster.Topology{{Name: "web", Strategy: static.Strategy{Hosts: hosts}}},
			cluster.WithLogger(slog.New(slog.DiscardHandler)), cluster.WithMesh(mesh.Config{Secrets: []string{secret}, Cluster: name, Bind: "127.0.0.1:0"}))
		must(t, err)
		t.Cleanup(func() { must(t, sup.Wait()) })
		return sup
	}
	secret := mesh.NewSecret()
	for want, n := range map[string]cluster.Node{
		"the secrets differ":       start(mesh.NewSecret(), "web").Status().Self,
		"the cluster names differ": start(secret, "billing").Status().Self,
		"nothing listens there":    "127.0.0.1:1",
	} {
		sup := start(secret, "web", string(n))
		// This polls, because real sockets don't work in virtual time.
		for began := time.Now(); !strings.Contains(sup.Explain(n), "\n"+want); time.Sleep(5 * time.Millisecond) {
			if time.Since(began) > 20*time.Second {
				t.Fatalf("%s\nwant a line with %q", sup.Explain(n), want)
			}
		}
	}
}
