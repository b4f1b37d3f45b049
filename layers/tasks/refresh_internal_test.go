package tasks

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/layer"
)

// A shard's own goroutine follows each new list too, and is usually faster than the reply to Refresh. From outside, a
// test therefore can't see which of the two has canceled the old run. This shard has no goroutine of its own.
func TestRefreshItselfCancelsTheOldRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		removed := func(context.Context, []string) (map[string]int, error) { return map[string]int{}, nil }
		r := &runner[int]{
			Name: "mail", List: removed, Interval: time.Hour,
			core:   layer.CoreOf(clustertest.Start(t, 1, clustertest.Options{}).Node(0).Supervisor),
			list:   list[int]{wake: make(chan struct{}, 1)},
			counts: new(counts),
		}
		if _, err := r.read(t.Context(), r.list.begin()); err != nil {
			t.Fatal(err)
		}
		go r.poll(t.Context())

		old := &task[int]{id: "ann"}
		old.ctx, old.cancel = context.WithCancel(t.Context())
		s := &shard[int]{runner: r, ctx: t.Context(), index: shardOf("ann"), running: map[string]*task[int]{"ann": old}}
		if _, err := s.refresh(t.Context(), []byte("ann")); err != nil || old.ctx.Err() == nil {
			t.Errorf("got %v, and the old run's context has the error %v; want a canceled run", err, old.ctx.Err())
		}
	})
}
