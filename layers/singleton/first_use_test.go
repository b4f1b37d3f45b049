package singleton_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/singleton"
)

// A supervisor learns of singletons with their first use, so a drain or a stop may have begun without them.
func TestFirstUseComesTooLate(t *testing.T) {
	for name, before := range map[string]func(*cluster.Supervisor){
		"drained":  func(sup *cluster.Supervisor) { _ = sup.Drain(context.Background()) },
		"stopping": inside.BeginStop,
		"stopped":  (*cluster.Supervisor).Stop,
	} {
		synctest.Test(t, func(t *testing.T) {
			sup := clustertest.Start(t, 2, clustertest.Options{}).Node(0).Supervisor
			before(sup)

			var ran atomic.Bool
			began, run := time.Now(), func(context.Context) error { ran.Store(true); return nil }
			testutil.Must(t, singleton.Run(testutil.Within(t, time.Minute), sup, singleton.Job{Name: "job", Run: run}))
			if took := time.Since(began); ran.Load() || took > 0 {
				t.Errorf("%s: the call has taken %s, and the function has run: %t", name, took, ran.Load())
			}
		})
	}
}

func TestNodeWithoutLayersShowsTheSingletonsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 3, clustertest.Options{})
		job := singleton.Job{Name: "job", MinMembers: 2, Run: func(ctx context.Context) error { <-ctx.Done(); return nil }}
		for i := range 2 {
			go singleton.Run(t.Context(), c.Node(i).Supervisor, job)
		}
		time.Sleep(5 * time.Second)

		if got := c.Node(2).Status().Singletons; len(got) != 1 || len(got[0].RunsOn) != 1 || got[0].Offers != 2 {
			t.Errorf("got %+v; want two offers and one copy", got)
		}
		if hook := layer.CoreOf(c.Node(2)).Layers.Hook(); hook != (layer.NoHook{}) {
			t.Errorf("the node has the hook %T; want none", hook)
		}
	})
}
