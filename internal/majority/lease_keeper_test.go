package majority_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/status"
)

type swapFunc func(ctx context.Context, cluster, old, next string) (string, error)

func (f swapFunc) Swap(ctx context.Context, cluster, old, next string) (string, error) {
	return f(ctx, cluster, old, next)
}

func TestAFailingLeaseIsReportedAndStopsNoMajority(t *testing.T) {
	for _, tt := range []struct {
		name, want string
		fail       func(ctx context.Context) (string, error)
	}{
		{"error", "https://db/x … check", func(context.Context) (string, error) { return "", errors.New("https://me:hush@db/x") }},
		{"panic", "panicked: bug … Swap", func(context.Context) (string, error) { panic("bug") }},
		{"hang", "responded … check", func(ctx context.Context) (string, error) { <-ctx.Done(); return "", ctx.Err() }},
		{"endless hang", "responded … check", func(context.Context) (string, error) { time.Sleep(10 * time.Minute); return "", nil }},
		{"foreign text", "text … later release", func(context.Context) (string, error) { return "v2", nil }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log buffer
				var broken atomic.Bool
				s := &store{}
				lease := swapFunc(func(ctx context.Context, name, old, next string) (string, error) {
					if broken.Load() {
						return tt.fail(ctx)
					}
					return way{s, 0}.Swap(ctx, name, old, next)
				})
				c := clustertest.Start(t, 3, clustertest.Options{Supervisor: append(log.options(), cluster.WithLease(lease))})
				time.Sleep(time.Minute)
				if strings.Contains(log.String(), "WARN") {
					t.Errorf("a healthy start warns:\n%s", log.String())
				}

				broken.Store(true)
				time.Sleep(14*time.Second + time.Millisecond)
				if st := c.Node(0).Status(); st.Lease != status.SourceFailing || !testutil.Has(st.LeaseError, tt.want) {
					t.Errorf("the lease is %q, with the error %q", st.Lease, st.LeaseError)
				}

				c.Partition([]int{0}, []int{1, 2})
				time.Sleep(9 * time.Minute)
				wantMajority(t, c, 1, 2)
				if strings.Count(log.String(), "can't use the lease") != 3 || !testutil.Has(log.String(), tt.want) {
					t.Errorf("want a warning from each node in:\n%s", log.String())
				}

				broken.Store(false)
				time.Sleep(2 * time.Minute)
				if st := c.Node(0).Status(); st.Lease != status.SourceOK || st.LeaseError != "" {
					t.Errorf("after the repair, the lease is %q, with the error %q", st.Lease, st.LeaseError)
				}
				wantMajority(t, c, 1, 2)
				if !testutil.Has(log.String(), "not in the majority … until it gets the lease") {
					t.Errorf("no node says that it waits for the lease:\n%s", log.String())
				}
			})
		})
	}
}

func TestTheStoreGetsOneCallFromEachNodeEveryTenSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls, changes atomic.Int32
		s := &store{}
		lease := swapFunc(func(ctx context.Context, name, old, next string) (string, error) {
			calls.Add(1)
			text, err := way{s, 0}.Swap(ctx, name, old, next)
			if text == next && next != old {
				changes.Add(1)
			}
			return text, err
		})
		clustertest.Start(t, 3, clustertest.Options{Supervisor: []cluster.Option{cluster.WithLease(lease)}})
		time.Sleep(10 * time.Minute)
		if n, changed := calls.Load(), changes.Load(); n > 3*72 || changed < 9 || changed > 11 {
			t.Errorf("10 minutes had %d calls, of which %d changed the text", n, changed)
		}
	})
}
