package members_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
)

// Each run is long enough to reset the backoff, which must not reset the count.
func TestStatusCountsEachFailureOfASingleton(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.Start(t, 1, clustertest.Options{}).Node(0)
		go n.RunSingleton(t.Context(), cluster.Singleton{Name: "job", Run: func(ctx context.Context) error {
			select {
			case <-time.After(time.Minute):
			case <-ctx.Done():
			}
			return errors.ErrUnsupported
		}})

		time.Sleep(3*time.Minute + 30*time.Second)
		n.SetReady(false) // the error of a cancelled run doesn't count
		time.Sleep(time.Second)
		if s := n.Status().Singletons[0]; s.Failures != 3 {
			t.Errorf("got %+v; want 3 failures", s)
		}
	})
}
