package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/status"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestWatch(t *testing.T) {
	t.Parallel()
	type answers = []cluster.Answer
	for _, tt := range []struct {
		name    string
		answers answers // 10 seconds apart
		want    string
	}{
		{"sorted and canonical", answers{list("B:1", "a:1"), list("a:1", "b:1")}, "0s[a:1 b:1]"},
		{"nobody", answers{failure(), {Provisional: true}, list(), list()}, "20s[]"},
		{"a failure", answers{list("a:1"), failure()}, "0s[a:1]"},
		{"missing", answers{list("a:1"), list(), list()}, "0s[a:1]10s[]"},
		{"missing from DNS", answers{list("a:1"), {Complete: true, HidesUnready: true}}, "0s[a:1]10s[]"},
		{"hints expire", answers{hint("a:1", "b:1"), hint("b:1"), hint("b:1")}, "0s[a:1 b:1]1m10s[b:1]"},
		{"hints outlast a failure", answers{hint("a:1"), hint(), failure()}, "0s[a:1]"},
		{"hints expire after a failure", answers{hint("a:1"), hint(), failure(), hint()}, "0s[a:1]1m20s[]"},
		{"hints expire between failures", answers{hint("a:1"), hint(), failure(), hint(), failure(), hint()}, "0s[a:1]1m30s[]"},
		{"a hint of a listed node", answers{list("a:1"), hint("a:1"), hint()}, "0s[a:1]"},
		{"a hint of a missing node", answers{list("a:1"), list(), hint("a:1")}, "0s[a:1]10s[]20s[a:1]"},
		{"the zero answer", answers{list("a:1"), {}}, "0s[a:1]"},
		{"a provisional answer", answers{list("a:1"), {Complete: true, Provisional: true}}, "0s[a:1]"},
		{"kept", answers{list("a:1"), {Unready: nodes("a:1", "b:1"), Complete: true}, list("a:1")}, "0s[a:1]10s[]20s[a:1]"},
		{"Nodes beats Unready", answers{{Nodes: nodes("a:1"), Unready: nodes("a:1")}}, "0s[a:1]"},
	} {
		runInWorld(t, tt.name, nil, func(w *world) {
			ctx, cancel := context.WithTimeout(w.Context(), time.Hour)
			defer cancel()
			script := runFunc(func(ctx context.Context, d cluster.Discovery) error {
				if !d.Observer || d.Self() != "" {
					w.Error("the strategy may announce this node")
				}
				for _, a := range tt.answers {
					d.Report(a)
					time.Sleep(10 * time.Second)
				}
				<-ctx.Done()
				return nil
			})

			got, began := "", time.Now()
			must(w, cluster.Watch(ctx, script, func(nodes []cluster.Node) {
				got += fmt.Sprintf("%s%v", time.Since(began), nodes)
				clear(nodes)
			}, quiet()))
			if got != tt.want {
				w.Errorf("got %s, want %s", got, tt.want)
			}
		})
	}
}

func TestInvalidWatchArguments(t *testing.T) {
	err := cluster.Watch(t.Context(), nil, nil, cluster.WithHintTTL(0), cluster.WithMesh(mesh.Config{}))
	wantLines(t, err, []string{"WithHintTTL(0s)", "Strategy", "nil", "WithLogger"})
}

func TestTheHintsOfAFinishedStrategyStay(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		once := runFunc(func(_ context.Context, d cluster.Discovery) error {
			d.Report(hint("a:1"))
			d.Report(hint())
			return nil
		})
		w.start([]cluster.Topology{{Name: "test", Strategy: once}})

		ctx, cancel := context.WithTimeout(w.Context(), 2*hintTTL)
		defer cancel()
		must(w, cluster.Watch(ctx, once, func(nodes []cluster.Node) {
			if len(nodes) == 0 {
				w.Error("the hint has expired")
			}
		}))
		w.wantListing("a:1", status.Listed)
	})
}
