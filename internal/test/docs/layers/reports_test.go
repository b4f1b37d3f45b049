// These tests follow "Count or list the values of a map" in layers/docs/rpc.md.

package layers_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/rpc"
)

//nolint:gochecknoglobals // a method is declared once, as in a program
var SumVisits = rpc.Method[struct{}, int]{Name: "sum-visits"}

func serveSum(sup *cluster.Supervisor, visits *keyed.Map[int]) error {
	err := SumVisits.Serve(sup, func(ctx context.Context, _ struct{}) (sum int, err error) {
		err = visits.Each(ctx, func(_ string, n *int) error {
			sum += *n
			return keyed.Unchanged
		})
		return sum, err
	})
	return err
}

func totalVisits(ctx context.Context, sup *cluster.Supervisor) (total int, err error) {
	sums, err := SumVisits.CallAll(ctx, sup, struct{}{})
	for errors.Is(err, keyed.ErrIncomplete) && ctx.Err() == nil {
		time.Sleep(time.Second)
		sums, err = SumVisits.CallAll(ctx, sup, struct{}{})
	}
	if err != nil {
		return 0, err
	}
	for _, sum := range sums {
		total += sum
	}
	return total, nil
}

func TestReportIsRightAfterAFailure(t *testing.T) {
	for name, fail := range map[string]func(*clustertest.Cluster){
		"a deploy":    func(c *clustertest.Cluster) { c.Add(); go c.Stop(2) },
		"a crash":     func(c *clustertest.Cluster) { c.Crash(2) },
		"a dead host": func(c *clustertest.Cluster) { c.PowerOff(2) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var visits [4]*keyed.Map[int]
				c := clustertest.Start(t, 3, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
					visits[n.Index] = testutil.MustGet(keyed.New(n.Supervisor, "visits", keyed.Options[int]{}))
					testutil.Must(t, serveSum(n.Supervisor, visits[n.Index]))
				}})
				c.Delay(time.Millisecond)
				time.Sleep(time.Minute)
				const pages = 60
				for page := range pages {
					testutil.Must(t, visits[page%3].Do(t.Context(), fmt.Sprint(page), func(n *int) error { *n++; return nil }))
				}

				fail(c)
				for range 20 {
					if total, err := totalVisits(testutil.Within(t, time.Minute), c.Node(0).Supervisor); total != pages || err != nil {
						t.Fatalf("got %d, %v; want %d", total, err, pages)
					}
					time.Sleep(300 * time.Millisecond)
				}
			})
		})
	}
}

func TestLobbyIgnoresAnIncompleteResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 3, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			testutil.Must(t, SumVisits.Serve(n.Supervisor, func(context.Context, struct{}) (int, error) { return 1, nil }))
		}})
		c.PowerOff(2)

		sums, err := SumVisits.CallAll(testutil.Within(t, time.Minute), c.Node(0).Supervisor, struct{}{})
		testutil.WantError(t, err, keyed.ErrIncomplete)
		if errors.Is(err, keyed.ErrIncomplete) {
			err = nil // a partial list is better than none
		}
		if len(sums) != 2 || err != nil {
			t.Errorf("got %v, %v; want the replies of two nodes", sums, err)
		}
	})
}
