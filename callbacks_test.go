package cluster_test

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/test/inside"
)

func TestRule10_UserCodeMayCallEverything(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		n := &reentrant{Transport: plain{w.me}, source: newSource()}
		topology := cluster.Topology{Name: "test", Strategy: n}
		var called sync.Map
		var busy atomic.Bool
		var sup atomic.Pointer[cluster.Supervisor]
		n.ask = func(what string) {
			s := sup.Load()
			if s == nil {
				return // Start has not returned
			}
			called.Store(what, true)
			if !busy.CompareAndSwap(false, true) {
				return // the calls below may call this function again
			}
			defer busy.Store(false)
			_, _, _ = hidden.Get(s).Status(), s.Members(), s.Mesh()
			ctx, cancel := context.WithCancel(w.Context())
			cancel()
			s.Events(ctx)
			_, _ = s.WaitReady(ctx), s.WaitMembers(ctx, 99)
			_ = s.WaitConverged(ctx)
			if _, again := called.LoadOrStore("SetTopology from "+what, true); !again { // each SetTopology causes more calls
				_ = s.SetTopology(cluster.Topology{Name: "other", Strategy: hosts{}})
			}
		}
		s, err := cluster.Start(w.Context(), nil, inside.WithTransport(n), cluster.WithLogger(slog.New(reentrantHandler{slog.DiscardHandler, n})))
		must(w, err)
		sup.Store(s)
		w.sup = s
		must(w, s.SetTopology(topology))
		n.report(cluster.Answer{Nodes: nodes("a:1", "b:1", "down:1"), Err: reentrantError{errSource, n}, Skipped: []error{reentrantError{errSource, n}}, Complete: true})
		time.Sleep(time.Minute)
		n.drop("b:1")
		w.net.Break("me:1", "b:1")
		w.wantLinked("it works nevertheless", "b:1")
		s.Stop()
		must(w, s.Wait())
		for _, what := range []string{
			"Self", "Snapshot", "Connect", "Disconnect", "Validate", "Run", "Error", "Is", "Handle",
		} {
			if _, ok := called.Load(what); !ok {
				w.Errorf("%s was not called", what)
			}
		}
	})
}
