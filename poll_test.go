package cluster_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/strategy"
)

// ask runs Poll for a while with a lookup that gets the number of its call, starting at
// 1. It returns when each call began.
func (w *world) ask(interval, during time.Duration, lookup func(ctx context.Context, call int) ([]cluster.Node, error)) (at []time.Time) {
	w.Helper()
	w.start([]cluster.Topology{{Name: "test", Strategy: cluster.Poll(interval, func(ctx context.Context, self cluster.Node) ([]cluster.Node, error) {
		if self != "me:1" {
			w.Errorf("self is %q, want me:1", self)
		}
		at = append(at, time.Now())
		return lookup(ctx, len(at))
	})}}, inside.WithTransport(plain{w.me}))
	time.Sleep(during)
	w.sup.Stop()
	must(w, w.sup.Wait())
	return at
}

func TestPollAsksAtEachInterval(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		began := time.Now()
		at := w.ask(time.Minute, time.Hour, func(context.Context, int) ([]cluster.Node, error) { return nodes("me:1", "a:1"), nil })
		if len(at) < 60 || !at[0].Equal(began) {
			w.Fatalf("asked %d times in an hour, first after %s", len(at), at[0].Sub(began))
		}
		for i := 1; i < len(at); i++ {
			if d := at[i].Sub(at[i-1]); d < 48*time.Second || d > time.Minute {
				w.Errorf("asked after %s, want a minute or up to a fifth less", d)
			}
		}
	})
}

func TestPollAsksSoonerAfterAFailure(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		at := w.ask(5*time.Second, time.Hour, func(_ context.Context, call int) ([]cluster.Node, error) {
			if call == 1 {
				return nodes("a:1"), nil
			}
			return nodes("b:1"), errSource
		})
		for i, most := 2, 100*time.Millisecond; i < len(at); i, most = i+1, min(2*most, 5*time.Second) {
			if d := at[i].Sub(at[i-1]); d > most {
				w.Errorf("asked %s after failure %d, want at most %s", d, i-1, most)
			}
		}
		if n := len(at); n < 700 || n > 2000 {
			w.Errorf("asked %d times in an hour", n)
		}
		w.wantLinked("a failure removes no node", "a:1")
	})
}

func TestPollLimitsEachLookup(t *testing.T) {
	t.Parallel()
	for interval, want := range map[time.Duration]time.Duration{
		time.Second: 5 * time.Second, 10 * time.Second: 10 * time.Second, time.Hour: 30 * time.Second,
	} {
		runInWorld(t, interval.String(), nodes("a:1"), func(w *world) {
			at := w.ask(interval, 35*time.Second, func(ctx context.Context, call int) ([]cluster.Node, error) {
				began := time.Now()
				<-ctx.Done()
				if d := time.Since(began); call == 1 && d != want {
					w.Errorf("interval %s: the context ended after %s, want %s", interval, d, want)
				}
				return nil, context.Cause(ctx)
			})
			if len(at) < 2 {
				w.Errorf("interval %s: asked %d times", interval, len(at))
			}
		})
	}
}

// Only the third empty answer in a row is believed.
func TestPollConfirmsAnEmptyAnswer(t *testing.T) {
	t.Parallel()
	none, me := []cluster.Node{}, nodes("me:1")
	for _, tt := range []struct {
		name    string
		answers [][]cluster.Node // after one with a:1; nil is a failure, and the last one repeats
		removed time.Duration    // after a:1 was listed last; zero means never
	}{
		{"three times", [][]cluster.Node{none}, 5*time.Minute + 10*time.Second + removeGrace},
		{"this node alone", [][]cluster.Node{me}, 5*time.Minute + 10*time.Second + removeGrace},
		{"once", [][]cluster.Node{none, nodes("a:1")}, 0},
		{"twice", [][]cluster.Node{none, me, nodes("a:1")}, 0},
		{"once, and then failures", [][]cluster.Node{none, nil}, 0},
	} {
		runInWorld(t, tt.name, nodes("a:1"), func(w *world) {
			calls := 0
			w.start([]cluster.Topology{{Name: "test", Strategy: cluster.Poll(5*time.Minute, func(context.Context, cluster.Node) ([]cluster.Node, error) {
				if calls++; calls == 1 {
					return nodes("me:1", "a:1"), nil
				}
				if answer := tt.answers[min(calls-2, len(tt.answers)-1)]; answer != nil {
					return answer, nil
				}
				return nil, errSource
			})}}, inside.WithTransport(plain{w.me}))
			events := w.sup.Events(w.Context())
			began := time.Now()
			time.Sleep(time.Hour)
			w.sup.Stop()
			for e := range events {
				lived := e.Time.Sub(began)
				if e.Kind == cluster.NodeDisconnected && (lived > tt.removed || lived < tt.removed-time.Minute-4*time.Second) {
					w.Errorf("disconnected after %s, want %s or a little less", lived, tt.removed)
				}
			}
			if stays := slices.Contains(linked(w.sup), "a:1"); stays != (tt.removed == 0) {
				w.Errorf("linked after %s: %v", time.Since(began), stays)
			}
		})
	}
}

func TestWakeTriggersALookup(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		wake := make(chan struct{})
		answer := list()
		w.start([]cluster.Topology{{Name: "test", Strategy: strategy.Poller{Interval: time.Hour, Wake: wake, Lookup: func(context.Context, cluster.Discovery) cluster.Answer {
			return answer
		}}}})
		w.wantLinked("at first")
		answer = list("a:1")
		wake <- struct{}{}
		w.wantLinked("woken", "a:1")
	})
}

func TestPollForgetsFailuresAfterAnEmptyAnswer(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		at := w.ask(time.Minute, time.Hour, func(_ context.Context, call int) ([]cluster.Node, error) {
			if call%2 == 1 {
				return nil, errSource
			}
			return nil, nil
		})
		if d := at[41].Sub(at[40]); d > 100*time.Millisecond {
			w.Errorf("asked %s after a single failure, want at most 100ms", d)
		}
	})
}

func TestPollConfirmsAgainAfterAFailureWithNodes(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.ask(time.Minute, time.Hour, func(_ context.Context, call int) ([]cluster.Node, error) {
			if call > 3 && call%2 == 0 {
				return nodes("a:1"), errSource
			}
			return nil, nil
		})
		w.wantLogged("never empty twice in a row", map[string]int{"node=a:1": 1})
	})
}

func TestPollWithAClosedWake(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		wake, lookups := make(chan struct{}), make(chan time.Time, 2)
		close(wake)
		w.start([]cluster.Topology{{Name: "test", Strategy: strategy.Poller{Interval: time.Minute, Wake: wake, Lookup: func(context.Context, cluster.Discovery) cluster.Answer {
			lookups <- time.Now()
			return list("me:1", "a:1")
		}}}})
		if first, second := <-lookups, <-lookups; second.Sub(first) < 48*time.Second {
			w.Errorf("asked again after %s", second.Sub(first))
		}
	})
}

func TestPollConfirmsAnEmptyAnswerInTenSeconds(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		lookups, firstEmpty := 0, make(chan struct{})
		source := cluster.Poll(time.Hour, func(context.Context, cluster.Node) ([]cluster.Node, error) {
			switch lookups++; lookups {
			case 1:
				return nodes("me:1", "a:1"), nil
			case 2:
				close(firstEmpty)
			}
			return nil, nil
		})
		w.start([]cluster.Topology{{Name: "test", Strategy: source}}, inside.WithTransport(plain{w.me}))

		<-firstEmpty
		time.Sleep(10*time.Second + removeGrace - 1)
		w.wantLinked("just before", "a:1")
		time.Sleep(time.Nanosecond)
		w.wantLinked("after 10 seconds and the grace")
	})
}
