package members_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/members"
)

// A counter is an election that counts the steps.
type counter struct{ steps *atomic.Int32 }

func (c counter) BeginStep()                                                      { c.steps.Add(1) }
func (counter) Step(*async.Clock, linkapi.Snapshot, members.Self) []linkapi.Offer { return nil }
func (counter) Announced([]linkapi.Offer, error)                                  {}
func (counter) Confirm(context.Context)                                           {}
func (counter) BeginStop()                                                        {}
func (counter) Close()                                                            {}

// The layers may have waited for an unresponsive peer, and only a step publishes the end of its connection.
func TestShutdownTakesAStepAfterTheLayersHaveStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, 1, clustertest.Options{}).Node(0)
		var steps atomic.Int32
		core := layer.CoreOf(n.Supervisor)
		core.Members.Drive(counter{steps: &steps})
		core.Layers.SetHook(values{handOff: func() { time.Sleep(time.Millisecond); steps.Store(0) }})

		n.Stop()
		if steps.Load() == 0 {
			t.Error("the loop ended without another step")
		}
	})
}
