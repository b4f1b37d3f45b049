package mesh

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/long"
)

// While 16 MiB messages flow in both directions, small requests are answered promptly and the link
// stays up.
func TestRequestsDuringBulkTraffic(t *testing.T) {
	long.Test(t)
	const size, heartbeat = 16 << 20, 200 * time.Millisecond
	var bytes atomic.Int64
	configure := func(c *Config) {
		c.Heartbeat, c.DownAfter = heartbeat, 10*heartbeat
	}

	a, b := listen(t, configure), listen(t, configure)
	for _, m := range []*control{a, b} {
		must(t, m.Handle("bulk", func(_ context.Context, m Message) { bytes.Add(int64(len(m.Data))) }))
		must(t, m.Respond("echo", echo))
	}
	connect(t, a, b)
	events := [...]<-chan Event{a.Events(t.Context()), b.Events(t.Context())}
	const minDuration = 3 * time.Second / 2
	load, stop := context.WithTimeout(t.Context(), minDuration+testTimeout) // a busy machine needs longer
	defer stop()
	var senders sync.WaitGroup
	for _, pair := range [][2]*control{{a, b}, {b, a}} {
		senders.Go(func() {
			data := make([]byte, size)
			for load.Err() == nil {
				if err := pair[0].Send(load, pair[1].Self(), "bulk", data); err != nil && load.Err() == nil {
					t.Error(err)
				}
			}
		})
	}

	var took []time.Duration
	for start := time.Now(); load.Err() == nil && (time.Since(start) < minDuration || bytes.Load() < size); {
		began := time.Now()
		if _, err := a.Request(t.Context(), b.Self(), "echo", make([]byte, 64)); err != nil {
			t.Fatal(err)
		}
		took = append(took, time.Since(began))
	}

	stop()
	senders.Wait()
	slices.Sort(took)
	p50, p99, worst := took[len(took)/2], took[len(took)*99/100], took[len(took)-1]
	t.Logf("%d requests during %d MiB of bulk traffic: p50 %s, p99 %s, max %s", len(took), bytes.Load()>>20, p50, p99, worst)
	if bytes.Load() < size || worst > 10*heartbeat {
		t.Errorf("got %d bulk bytes and a slowest request of %s, want at least %d and at most %s", bytes.Load(), worst, size, 10*heartbeat)
	}
	wantNoEvents(t, events[:]...)
}
