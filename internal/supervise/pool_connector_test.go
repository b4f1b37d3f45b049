package supervise

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func nothing(context.Context, transport.Node) error { return nil }

// listing returns a configuration in which only ListNodes does something.
func listing(list func(ctx context.Context) ([]transport.Node, error)) Functions {
	return Functions{Connect: nothing, Disconnect: nothing, ListNodes: list, Logger: slog.New(slog.DiscardHandler)}
}

// monitored returns a connector whose Monitor has called ListNodes, and runs until the test ends. It needs a bubble.
func monitored(t *testing.T, c Functions) *poolConnector {
	t.Helper()
	f := newPoolConnector(c)
	var monitor sync.WaitGroup
	monitor.Go(func() { f.Monitor(t.Context(), func() {}) })
	t.Cleanup(monitor.Wait)
	synctest.Wait()
	return f
}

func pollFor(t *testing.T, f *poolConnector, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	f.Monitor(ctx, func() {})
}

func TestSelfCanChange(t *testing.T) {
	c := listing(func(context.Context) ([]transport.Node, error) { return nil, nil })
	f := newPoolConnector(c)
	changed := make(chan struct{}, 2)
	go f.Monitor(t.Context(), func() { changed <- struct{}{} })
	<-changed
	c.Self = "ME:1"
	f.Reconfigure(c)
	if f.Self() != "me:1" || len(changed) != 1 {
		t.Errorf("Self is %q after %d tokens, want me:1 and 1", f.Self(), len(changed))
	}

	if err := f.Connect(t.Context(), "x@me:1"); !errors.Is(err, transport.ErrSelf) {
		t.Errorf("got %v, want ErrSelf", err)
	}
	testutil.WantErrorText(t, f.Connect(t.Context(), "a"), "missing port")
	testutil.WantErrorText(t, f.Disconnect(t.Context(), "a"), "missing port")
}

func TestCallsWaitForTheList(t *testing.T) {
	for _, tt := range []struct {
		name                  string
		connect               bool
		effect, timeout, took time.Duration
		want                  string
	}{
		{name: "Connect is immediate", connect: true, timeout: time.Hour},
		{
			name: "Connect is quick", connect: true, effect: 20 * time.Millisecond, timeout: time.Hour,
			took: 30 * time.Millisecond,
		},
		{
			name: "Connect has no effect", connect: true, effect: time.Hour, timeout: time.Hour,
			took: 3 * time.Second, want: "Connect … ListNodes … a:1",
		},
		{
			name: "Connect times out", connect: true, effect: time.Hour, timeout: time.Second, took: time.Second,
			want: "Connect … ListNodes … a:1",
		},
		{name: "Disconnect is graceful", effect: 2 * time.Second, timeout: time.Hour, took: 2130 * time.Millisecond},
		{name: "Disconnect has no effect", effect: time.Hour, timeout: time.Hour, took: 3 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				f := monitored(t, listing(func(context.Context) ([]transport.Node, error) {
					if done := time.Since(began) >= tt.effect; done == tt.connect {
						return []transport.Node{"web@A:1", "b:1"}, nil
					}
					return []transport.Node{"b:1"}, nil
				}))
				call := f.Disconnect
				if tt.connect {
					call = f.Connect
				}

				ctx, cancel := context.WithTimeout(t.Context(), tt.timeout)
				defer cancel()
				if err := call(ctx, "a:1"); tt.want == "" {
					testutil.Must(t, err)
				} else {
					testutil.WantErrorText(t, err, tt.want)
				}
				if took := time.Since(began); took != tt.took {
					t.Errorf("it took %s, want %s", took, tt.took)
				}
			})
		})
	}
}

func TestConcurrentCallsShareAList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lists := 0
		f := monitored(t, listing(func(context.Context) ([]transport.Node, error) {
			lists++
			time.Sleep(time.Second)
			return nil, nil
		}))
		time.Sleep(2 * time.Second)

		var wg sync.WaitGroup
		for i := range 50 {
			wg.Go(func() { _ = f.Disconnect(t.Context(), transport.Node(fmt.Sprintf("a:%d", i+1))) })
			synctest.Wait()
		}
		wg.Wait()
		if lists != 3 {
			t.Errorf("%d lists, want one at the start, one for the first call and one for the rest", lists)
		}
	})
}

func TestPoll(t *testing.T) {
	for interval, want := range map[time.Duration]int{0: 13, time.Second: 61} {
		synctest.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			lists, began := 0, time.Now()
			c := listing(func(context.Context) ([]transport.Node, error) {
				lists++
				switch lists {
				case 1:
					return []transport.Node{"no port", "a:1"}, nil
				case 2, 3:
					panic("test panic")
				}
				return []transport.Node{"a:1", "x@me:1"}, nil
			})
			c.Self, c.Interval, c.Logger = "me:1", interval, slog.New(slog.NewTextHandler(&log, nil))
			f := newPoolConnector(c)
			pollFor(t, f, time.Minute+1)

			isRegular := lists >= want && lists <= want*5/4
			if l := f.Snapshot().Links; len(l) != 1 || !l[0].Since.Equal(began) || !isRegular || f.Snapshot().Err != nil {
				t.Errorf("links %v and error %v after %d lists; want a:1 since the first of %d", l, f.Snapshot().Err, lists, want)
			}
			for _, text := range []string{"level=WARN", "no port", "stack=", "level=INFO"} {
				if strings.Count(log.String(), text) != 1 {
					t.Errorf("want %q once in\n%s", text, &log)
				}
			}
		})
	}
}

func TestASlowListGetsMoreTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var timeouts []time.Duration
		f := newPoolConnector(listing(func(ctx context.Context) ([]transport.Node, error) {
			deadline, _ := ctx.Deadline()
			timeouts = append(timeouts, time.Until(deadline))
			<-ctx.Done()
			return nil, ctx.Err()
		}))
		pollFor(t, f, time.Second)
		testutil.Must(t, f.Snapshot().Err) // the caller gave up

		pollFor(t, f, 138*time.Second)
		testutil.WantErrorText(t, f.Snapshot().Err, "deadline exceeded")
		if got, want := fmt.Sprint(timeouts[:6]), "[1s 5s 10s 20s 40s 40s]"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

func TestAListThatHangsIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		defer close(release)
		f := newPoolConnector(listing(func(context.Context) ([]transport.Node, error) { <-release; return nil, nil }))
		go f.Monitor(t.Context(), func() {})

		time.Sleep(9 * time.Second)
		testutil.Must(t, f.Snapshot().Err)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		testutil.WantErrorText(t, f.Connect(ctx, "a:1"), "ListNodes … context")
	})
}

func TestTheEffectOfAFailedCallShowsImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pool []transport.Node
		c := listing(func(context.Context) ([]transport.Node, error) { return pool, nil })
		c.Connect = func(_ context.Context, n transport.Node) error {
			pool = append(pool, n)
			return errors.New("no greeting")
		}

		f := monitored(t, c)
		testutil.WantErrorText(t, f.Connect(t.Context(), "a:1"), "no greeting")
		if links := f.Snapshot().Links; len(links) != 1 {
			t.Errorf("got the links %v, want a:1", links)
		}
	})
}

func TestCallsForANodeWithAName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := monitored(t, listing(func(context.Context) ([]transport.Node, error) {
			return []transport.Node{"web@a:1"}, nil
		}))
		testutil.Must(t, f.Connect(t.Context(), "web@a:1"))
		testutil.WantErrorText(t, f.Connect(t.Context(), "db@a:1"), "Connect … ListNodes … db@a:1")
	})
}

func TestTheLoggerIsOptional(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := listing(func(context.Context) ([]transport.Node, error) { return nil, errors.New("can't list") })
		c.Logger = nil
		f := newPoolConnector(c)
		pollFor(t, f, time.Second)
		testutil.WantErrorText(t, f.Snapshot().Err, "can't list")
	})
}

func TestNoListFollowsACanceledCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c := listing(func(context.Context) ([]transport.Node, error) {
			if ctx.Err() != nil {
				t.Error("ListNodes was called")
			}
			return nil, nil
		})
		c.Connect = func(context.Context, transport.Node) error { cancel(); return ctx.Err() }
		testutil.WantErrorText(t, monitored(t, c).Connect(ctx, "a:1"), "canceled")
		synctest.Wait()
	})
}

func TestAListThatOutlastsItsCallerCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pool []transport.Node
		c := listing(func(context.Context) ([]transport.Node, error) {
			if pool != nil {
				time.Sleep(2 * time.Second)
			}
			return pool, nil
		})
		c.Connect = func(_ context.Context, n transport.Node) error { pool = append(pool, n); return nil }
		f := monitored(t, c)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		testutil.WantErrorText(t, f.Connect(ctx, "a:1"), "a:1 … ListNodes … WithConnectTimeout")
		time.Sleep(2 * time.Second)
		if links := f.Snapshot().Links; len(links) != 1 {
			t.Errorf("got the links %v, want a:1", links)
		}
	})
}

func TestASlowConnectLeavesTheListItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := listing(func(ctx context.Context) ([]transport.Node, error) {
			if deadline, _ := ctx.Deadline(); time.Until(deadline) != 5*time.Second {
				t.Errorf("ListNodes has %s, want 5s", time.Until(deadline))
			}
			return nil, nil
		})
		c.Connect = func(context.Context, transport.Node) error {
			time.Sleep(time.Second - time.Nanosecond) // a socket's deadline can fire before the context's timer
			return errors.New("i/o timeout")
		}
		f := monitored(t, c)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		testutil.WantErrorText(t, f.Connect(ctx, "a:1"), "i/o timeout")
	})
}
