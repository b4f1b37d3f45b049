package keyed_test

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/keyed"
)

func TestMaxQueriesKeepsAnOverloadedMapUseful(t *testing.T) {
	var pool chan struct{}
	_, options := newColumn(1, 0)
	options.MaxQueries = 4
	options.Save = func(context.Context, string, *int) error { // 50 a second
		pool <- struct{}{}
		time.Sleep(40 * time.Millisecond)
		<-pool
		return nil
	}
	withCounters(t, 1, options, func(c *counters) {
		pool = make(chan struct{}, 2)
		testutil.MustGet(read(c.t.Context(), c.maps[0], "cached"))
		var keys, served, refused atomic.Int64
		traffic(5*time.Second, func(ctx context.Context) {
			began := time.Now()
			if _, err := read(ctx, c.maps[0], "cached"); err != nil || time.Since(began) > 0 {
				c.t.Errorf("a cached read took %s: %v", time.Since(began), err)
			}
			switch after, err := increment(ctx, c.maps[0], strconv.FormatInt(keys.Add(1), 10)); {
			case errors.Is(err, keyed.ErrUnavailable) && after == 0:
				refused.Add(1)
			case err != nil:
				c.t.Errorf("got %d and %v", after, err)
			case ctx.Err() == nil:
				served.Add(1)
			}
		})
		if served.Load() < 225 || c.status(0).Unavailable != refused.Load() {
			c.t.Errorf("%d calls were served in time, and %d refused: %+v", served.Load(), refused.Load(), c.status(0))
		}
	})
}
