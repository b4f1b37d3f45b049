package socket

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

func TestOneOfEachPairDialsFirst(t *testing.T) {
	const self, peers = "10.0.0.1:4370", 200
	first := 0
	for i := range peers {
		other := "10.0.1." + strconv.Itoa(i) + ":4370"
		if DialsFirst(self, other) == DialsFirst(other, self) {
			t.Errorf("both or neither of %s and %s dial first", self, other)
		}
		if DialsFirst(self, other) {
			first++
		}
	}
	if first < peers/3 || first > 2*peers/3 {
		t.Errorf("the node dials first for %d of %d peers, want about half", first, peers)
	}
}

// A dial begins while others hang, before or after TCP has connected.
func TestWaits(t *testing.T) {
	for _, tt := range []struct {
		hanging          int
		connected, first bool
		timedOutBefore   bool
		want             time.Duration
	}{
		{hanging: 0},
		{hanging: MaxUnpaced - 1, connected: true},
		{hanging: 6 * Permits, first: true, want: 312 * time.Millisecond}, // permits expire sooner and sooner
		{hanging: 6 * Permits, want: 312 * time.Millisecond},
		{hanging: 6 * Permits, first: true, connected: true, want: 6*basePermitTimeout - time.Microsecond},
		{hanging: 6 * Permits, first: true, connected: true, timedOutBefore: true, want: 312 * time.Millisecond},
		{hanging: 120 * Permits, first: true, want: 897 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := NewDialer(func(context.Context, string, bool) (net.Conn, error) { return &net.TCPConn{}, nil })
			for i := range tt.hanging {
				if tt.timedOutBefore {
					_, timedOut, _ := d.Dial(t.Context(), strconv.Itoa(i))
					timedOut()
				}
				go func() {
					d.Wait(linkapi.WithParams(t.Context(), linkapi.Params{Dials: tt.hanging}), strconv.Itoa(i), true)
					if tt.connected {
						_, _, _ = d.Dial(t.Context(), strconv.Itoa(i))
					}
				}()
			}
			time.Sleep(time.Microsecond)

			began := time.Now()
			d.Wait(t.Context(), "last", tt.first)
			if took := time.Since(began); took < tt.want || took > tt.want+time.Millisecond {
				t.Errorf("%+v: Wait took %s, want %s", tt, took, tt.want)
			}
			time.Sleep(time.Minute)
		})
	}
}

// On a busy machine even connecting takes long. If the permits expired meanwhile, all handshakes
// would run at once and time out together.
func TestSlowConnectsKeepTheirPermits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var connecting atomic.Int32
		d := NewDialer(func(context.Context, string, bool) (net.Conn, error) {
			if n := connecting.Add(1); n > Permits {
				t.Errorf("%d dials at a time, want at most %d", n, Permits)
			}
			defer connecting.Add(-1)
			time.Sleep(100 * time.Millisecond)
			return &net.TCPConn{}, nil
		})
		d.active.Store(MaxUnpaced) // so that all further dials are paced

		var dials sync.WaitGroup
		for i := range 10 * Permits {
			dials.Go(func() {
				done, _ := d.Wait(t.Context(), strconv.Itoa(i), true)
				defer done(false)
				_, _, _ = d.Dial(t.Context(), strconv.Itoa(i))
			})
		}
		dials.Wait()

		began := time.Now()
		done, _ := d.Wait(t.Context(), "second", false)
		done(false)
		if took := time.Since(began); took != YieldDelay {
			t.Errorf("with free permits, the side that isn't first waited for %s, want %s", took, YieldDelay)
		}
	})
}

// Connecting is fast, but each handshake takes a second, as on a busy machine.
func TestSlowHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := NewDialer(func(context.Context, string, bool) (net.Conn, error) { return &net.TCPConn{}, nil })
		d.active.Store(MaxUnpaced)
		var running, refused atomic.Int32
		dial := func(ctx context.Context, addr string) {
			done, err := d.Wait(ctx, addr, true)
			if errors.Is(err, ErrBusy) {
				refused.Add(1)
				return
			}
			defer done(true)

			_, _, _ = d.Dial(ctx, addr)
			if n := running.Add(1); n > Permits {
				t.Errorf("%d handshakes at a time, want at most %d", n, Permits)
			}
			defer running.Add(-1)
			if time.Sleep(time.Second); ctx.Err() != nil {
				t.Error("a dial has begun too late for its deadline")
			}
		}
		dial(t.Context(), "first")

		ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
		defer cancel()
		var dials sync.WaitGroup
		for i := range 5 * Permits {
			dials.Go(func() { dial(ctx, strconv.Itoa(i)) })
		}
		dials.Wait()
		if got := refused.Load(); got != 2*Permits {
			t.Errorf("%d dials were refused, want the %d for which there was no time", got, 2*Permits)
		}

		ctx, cancel = context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		if _, err := d.Wait(ctx, "later", true); err != nil {
			t.Errorf("without a queue, got %v", err)
		}
	})
}

func TestAnAnswerWithoutAddressesDeniesTheName(t *testing.T) {
	_, err := Targets(t.Context(), "web:1", func(context.Context, string) ([]netip.Addr, error) { return nil, nil })
	if !IsNotFound(err) {
		t.Errorf("got %v, want an error that says that the name doesn't exist", err)
	}
}

func TestAddressesWithShortPacketsAreBounded(t *testing.T) {
	d := NewDialer(nil)
	for i := range 5000 {
		d.SetShort(fmt.Sprint("10.0.0.1:", i), true)
	}
	if len(d.short) > 4096 {
		t.Errorf("%d addresses are kept, want at most 4,096", len(d.short))
	}
}
