package mesh_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestCallersWaitBeyondTheLimit(t *testing.T) {
	const work = 2 * downAfter // waiting callers don't give up
	for _, tt := range []struct{ limit, callers, size, atOnce, rounds int }{
		{callers: 4200, size: 8, atOnce: 4096, rounds: 2},
		{callers: 200, size: 16 * kib, atOnce: 200, rounds: 1},
		{limit: 3, callers: 10, size: 100 * kib, atOnce: 3, rounds: 4},
	} {
		run(t, mesh.Config{MaxRequests: tt.limit}, func(w *world) {
			var started atomic.Int64
			w.b.Respond("other", echo)
			w.b.Respond("s", func(context.Context, mesh.Message) ([]byte, error) {
				started.Add(1)
				time.Sleep(work)
				return nil, nil
			})

			var callers sync.WaitGroup
			for range tt.callers {
				callers.Go(func() { testutil.Must(w, w.ask(w.Context(), "s", tt.size)) })
			}
			synctest.Wait()
			w.want("started", started.Load(), tt.atOnce)
			w.want("RequestsSent", w.a.Snapshot().Traffic.RequestsSent, tt.atOnce)
			w.want("RequestsReceived", w.b.Snapshot().Traffic.RequestsReceived, tt.atOnce)
			testutil.Must(w, w.ask(w.Context(), "other", 0))

			callers.Wait()
			w.wantElapsed(0, time.Duration(tt.rounds)*work)
		})
	}
}

func TestAnsweredRequestsFreeTheirSlots(t *testing.T) {
	run(t, mesh.Config{MaxRequests: 10}, func(w *world) {
		w.b.Respond("s", echo)
		testutil.Must(w, w.ask(w.Context(), "s", 0))
		synctest.Wait()

		w.b.Respond("s", neverAnswer)
		for range 10 {
			go w.ask(w.Context(), "s", 0)
		}
		synctest.Wait()
		w.want("RequestsReceived", w.b.Snapshot().Traffic.RequestsReceived, 11)
	})
}

func TestResponderContextEndsWithTheCallers(t *testing.T) {
	runBoth(t, mesh.Config{MaxRequests: 1}, func(w *world) {
		ended := make(chan string)
		w.b.Respond("s", func(ctx context.Context, msg mesh.Message) ([]byte, error) {
			w.want("From", msg.From, w.a.Self())
			<-ctx.Done()
			deadline, _ := ctx.Deadline()
			ended <- fmt.Sprint(ctx.Err(), " with ", time.Until(deadline))
			return nil, ctx.Err()
		})

		for range 70 { // each frees its slot
			testutil.WantError(w, w.ask(testutil.Within(w, time.Second), "s", 0), context.DeadlineExceeded)
			w.want("responder", <-ended, "context deadline exceeded with 0s")
		}

		ctx, cancel := context.WithCancel(testutil.Within(w, time.Minute))
		time.AfterFunc(time.Second, cancel)
		testutil.WantError(w, w.ask(ctx, "s", 100*kib), context.Canceled)
		w.want("responder", <-ended, "context canceled with 59s")
	})
}

func TestResponderContextEndsWithTheLink(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		cause := make(chan error)
		w.b.Respond("s", func(ctx context.Context, _ mesh.Message) ([]byte, error) {
			w.cut()
			<-ctx.Done()
			cause <- context.Cause(ctx)
			return nil, nil
		})

		err := w.ask(w.Context(), "s", 0)
		testutil.WantError(w, err, mesh.ErrDown)
		w.want("NotHandled", mesh.NotHandled(err), false)
		testutil.WantError(w, <-cause, mesh.ErrDown)
	})
}

func TestNotHandled(t *testing.T) {
	runBoth(t, mesh.Config{MaxRequests: 1, MaxMessage: kib}, func(w *world) {
		w.b.Respond("silent", neverAnswer)
		w.b.Respond("busy", neverAnswer)
		w.b.Respond("long", func(context.Context, mesh.Message) ([]byte, error) { return make([]byte, 2*kib), nil })
		w.b.Respond("panics", func(context.Context, mesh.Message) ([]byte, error) { panic("test panic") })
		w.b.Respond("forwards", func(ctx context.Context, _ mesh.Message) ([]byte, error) { return nil, w.ask(ctx, "nobody", 0) })
		ctx := w.Context()
		go w.ask(ctx, "busy", 0)
		synctest.Wait()

		_, noNode := w.a.Request(ctx, "10.9.9.9:1", "s", nil)
		for name, tt := range map[string]struct {
			err  error
			want bool
		}{
			"no link":              {noNode, true},
			"no responder":         {w.ask(ctx, "nobody", 0), true},
			"request too large":    {w.ask(ctx, "long", 2*kib), true},
			"expired before":       {w.ask(testutil.Within(w, 0), "silent", 0), true},
			"expired in the queue": {w.ask(testutil.Within(w, time.Second), "busy", 0), true},
			"expired while it ran": {w.ask(testutil.Within(w, time.Second), "silent", 0), false},
			"reply too large":      {w.ask(ctx, "long", 0), false},
			"panic":                {w.ask(ctx, "panics", 0), false},
			"responder's error":    {w.ask(ctx, "forwards", 0), false},
			"another error":        {errors.ErrUnsupported, false},
		} {
			if tt.err == nil || mesh.NotHandled(tt.err) != tt.want {
				w.Errorf("%s: NotHandled(%v) isn't %v", name, tt.err, tt.want)
			}
		}
	})
}

// A burst is requests that the nodes of a ring forward to their neighbours.
type burst struct {
	n, size int // requests per caller, and their bytes
	hops    int // how often each is forwarded
	others  int // further nodes that call each node of the ring
	config  mesh.Config
}

func (b burst) String() string {
	return fmt.Sprintf("%d of %d bytes, %d hops, %d others, %d at once", b.n, b.size, b.hops, b.others, b.config.MaxRequests)
}

func bursts() []burst {
	return []burst{
		{n: 100, size: mib, hops: 1},
		{n: 10, size: 16_000_000, hops: 1},
		{n: 1500, size: 65_000, hops: 1},
		{n: 20_000, size: 100, hops: 1},
		{n: 5, size: 1, hops: 3, config: mesh.Config{MaxRequests: 1}},
		// Here the budget for large requests runs out before any peer's credit does.
		{n: 4, size: 2 * mib, hops: 1, others: 2, config: mesh.Config{MaxMessage: 2 * mib, ReceiveLarge: 16 * mib}},
	}
}

// run sends the burst through a ring of two nodes, and counts the requests that were answered. onward
// returns the context of the next hop.
func (b burst) run(w *world, onward func(context.Context) context.Context) (answered int64) {
	ring := []*testnet.Mesh{w.b, w.listen(b.config)}
	testutil.Must(w, ring[1].Connect(w.Context(), w.b.Self()))
	synctest.Wait()
	w.began = time.Now()

	var callers sync.WaitGroup
	var ok atomic.Int64
	ctx, data := testutil.Within(w, time.Minute), make([]byte, b.size)
	for i, m := range ring {
		next := ring[1-i]
		m.Respond("s", func(ctx context.Context, msg mesh.Message) ([]byte, error) {
			if int(msg.Data[0]) == b.hops {
				return nil, nil
			}

			time.Sleep(time.Millisecond) // so the first hops take all that they can
			msg.Data[0]++
			_, err := m.Request(onward(ctx), next.Self(), "s", msg.Data)
			return nil, err
		})
	}
	for i, to := range ring {
		from := []*testnet.Mesh{ring[1-i]}
		for range b.others {
			from = append(from, w.join(to))
		}
		for n := range b.n * len(from) {
			callers.Go(func() {
				time.Sleep(time.Millisecond)
				if _, err := from[n%len(from)].Request(ctx, to.Self(), "s", data); err == nil {
					ok.Add(1)
				}
			})
		}
	}
	callers.Wait()
	return ok.Load()
}

func (b burst) total() int { return 2 * b.n * (1 + b.others) }

func TestForwardingWorksUnderABurst(t *testing.T) {
	testutil.SkipUnlessLong(t)
	for _, b := range bursts() {
		t.Run(b.String(), func(t *testing.T) {
			run(t, b.config, func(w *world) {
				answered := b.run(w, func(ctx context.Context) context.Context { return ctx })
				w.want("answered", answered, b.total())
				w.wantElapsed(0, time.Second)
			})
		})
	}
}

// Responders that don't pass their context on wait for each other, but only until their deadlines.
func TestForwardingWithAnotherContextEndsAtItsDeadline(t *testing.T) {
	b := burst{n: 1, size: 1, hops: 1, config: mesh.Config{MaxRequests: 1}}
	run(t, b.config, func(w *world) {
		b.run(w, func(context.Context) context.Context { return testutil.Within(w, 20*time.Second) })
		w.wantElapsed(20*time.Second, 21*time.Second)
	})
}

// Nodes that flood each other wait for their turns, however slow their responders are.
func TestMutualBurstsWait(t *testing.T) {
	run(t, mesh.Config{MaxRequests: 2}, func(w *world) {
		other := w.listen(mesh.Config{MaxRequests: 2})
		testutil.Must(w, other.Connect(w.Context(), w.b.Self()))
		synctest.Wait()

		var callers sync.WaitGroup
		for from, to := range map[*testnet.Mesh]*testnet.Mesh{w.b: other, other: w.b} {
			to.Respond("s", func(context.Context, mesh.Message) ([]byte, error) {
				time.Sleep(time.Minute)
				return nil, nil
			})
			for range 20 {
				callers.Go(func() {
					_, err := from.Request(w.Context(), to.Self(), "s", nil)
					testutil.Must(w, err)
				})
			}
		}
		callers.Wait()
	})
}

const maxHeader = 8 * kib

func TestHeadersArrive(t *testing.T) {
	runBoth(t, mesh.Config{MaxMessage: 2 * mib}, func(w *world) {
		ctx, to := w.Context(), w.b.Self()
		got := make(chan mesh.Message, 1)
		w.b.Handle("s", func(_ context.Context, msg mesh.Message) { got <- msg })
		w.b.Respond("s", func(_ context.Context, msg mesh.Message) ([]byte, error) { got <- msg; return nil, nil })

		for name, send := range map[string]func([]byte, ...mesh.SendOption) error{
			"send":      func(b []byte, o ...mesh.SendOption) error { return w.a.Send(ctx, to, "s", b, o...) },
			"broadcast": func(b []byte, o ...mesh.SendOption) error { return w.a.Broadcast(ctx, "s", b, o...) },
			"request": func(b []byte, o ...mesh.SendOption) error {
				_, err := w.a.Request(ctx, to, "s", b, o...)
				return err
			},
		} {
			if name == "broadcast" && w.a == w.b {
				continue // it leaves out the sender
			}
			for _, size := range []int{0, 60 * kib, 64 * kib, 2 * mib} {
				data, long := make([]byte, size), strings.Repeat("v", maxHeader-8)
				testutil.Must(w, send(data, mesh.WithHeader("a", ""), mesh.WithHeader("b", long)))
				if msg := <-got; len(msg.Data) != size || len(msg.Header) != 2 || msg.Header["b"] != long {
					w.Errorf("%s of %d bytes: got %d bytes and the headers %.20q", name, size, len(msg.Data), msg.Header)
				}

				testutil.Must(w, send(data))
				w.want("no headers", (<-got).Header == nil, true)
			}

			for key, value := range map[string]string{"": "", strings.Repeat("k", 256): "", "k": strings.Repeat("v", maxHeader-3)} {
				testutil.WantError(w, send(nil, mesh.WithHeader(key, value)), mesh.ErrTooLarge)
			}
		}
		testutil.Must(w, w.a.Close()) // all credit has come back
	})
}

// Messages that arrive together are queued together, but each has its own headers.
func TestHeadersStayWithTheirMessage(t *testing.T) {
	runBoth(t, mesh.Config{}, func(w *world) {
		handled := 0
		w.b.Handle("s", func(_ context.Context, msg mesh.Message) {
			w.want("header", msg.Header["k"], string(msg.Data))
			handled++
		})
		for i := range 300 {
			if text := fmt.Sprint(i); i%3 == 0 {
				testutil.Must(w, w.a.Send(w.Context(), w.b.Self(), "s", []byte(text), mesh.WithHeader("k", text)))
			} else {
				testutil.Must(w, w.a.Send(w.Context(), w.b.Self(), "s", nil))
			}
		}
		synctest.Wait()
		w.want("handled", handled, 300)
		testutil.Must(w, w.a.Close())
	})
}

func TestHeadersNeedCredit(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		w.b.Handle("s", stuck)
		header, accepted := mesh.WithHeader("k", strings.Repeat("v", 4*kib)), 0
		for w.a.Send(testutil.Within(w, time.Millisecond), w.b.Self(), "s", nil, header) == nil {
			accepted++
			synctest.Wait()
		}
		if accepted > mib/(4*kib)+1 {
			w.Errorf("%d messages with 4 KiB of headers wait for the handler", accepted)
		}
	})
}

func TestErrorCodes(t *testing.T) {
	const soldOut, other = mesh.ErrorCode("sold_out"), mesh.ErrorCode("other")
	runBoth(t, mesh.Config{MaxMessage: 1}, func(w *world) {
		var failure error
		w.b.Respond("s", func(context.Context, mesh.Message) ([]byte, error) { return nil, failure })
		w.b.Respond("forward", func(ctx context.Context, _ mesh.Message) ([]byte, error) {
			return w.b.Request(ctx, w.b.Self(), "s", nil)
		})

		for _, tt := range []struct {
			err  error
			want mesh.ErrorCode
		}{
			{soldOut, soldOut},
			{fmt.Errorf("%s: %w", strings.Repeat("long", kib), soldOut), soldOut},
			{errors.New(string(soldOut)), ""},
			{mesh.ErrorCode(strings.Repeat("c", 256)), ""},
		} {
			failure = tt.err
			for _, subject := range []string{"s", "forward"} {
				err := w.ask(w.Context(), subject, 0)
				remote, ok := errors.AsType[*mesh.RemoteError](err)
				if !ok || remote.Code != tt.want || errors.Is(err, soldOut) != (tt.want == soldOut) || errors.Is(err, other) {
					w.Errorf("%s: %.30v arrives as %.200v, want the code %q", subject, tt.err, err, tt.want)
				}
			}
		}
	})
}

// cancelledBy returns a context that ends after a second with another call's error, as an errgroup's does.
func (w *world) cancelledBy(cause error) context.Context {
	ctx, cancel := context.WithCancelCause(w.Context())
	time.AfterFunc(time.Second, func() { cancel(cause) })
	return ctx
}

func TestBroadcastReportsEveryCancellation(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		w.b.Handle("s", stuck)
		w.fill(w.a, "s", 16*kib)
		testutil.WantError(w, w.a.Broadcast(w.cancelledBy(mesh.ErrStopping), "s", nil), mesh.ErrQueueFull)
	})
}

func TestCancelledTransferFailsNoOtherSender(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		w.net.Bandwidth(100_000)
		go w.a.Send(w.cancelledBy(mesh.ErrStalled), w.b.Self(), "s", make([]byte, 2*mib))
		synctest.Wait()
		testutil.Must(w, w.a.Send(w.Context(), w.b.Self(), "s", nil))
	})
}

func TestNotHandledWithSeveralErrors(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		w.b.Respond("s", neverAnswer)
		refused := w.ask(w.Context(), "unknown", 0)
		started := w.ask(w.cancelledBy(refused), "s", 0)

		w.want("cancelled by a refusal", mesh.NotHandled(started), false)
		w.want("one of two has started", mesh.NotHandled(fmt.Errorf("tries: %w", errors.Join(refused, started))), false)
		w.want("both were refused", mesh.NotHandled(fmt.Errorf("tries: %w", errors.Join(refused, refused))), true)
	})
}

// A subjectTracer keeps the operations that its node sends, as a span would.
type subjectTracer struct {
	mesh.Tracer

	sent []mesh.Operation
}

func (s *subjectTracer) Sending(_ context.Context, op mesh.Operation) func(error) {
	s.sent = append(s.sent, op)
	return func(error) {}
}

// Each case overwrites a string after the call that got it, and reports whether the mesh still works with the original.
func TestCallersMayReuseTheirStrings(t *testing.T) {
	type pair struct {
		*clustertest.Cluster

		a, b    *mesh.Mesh
		handler mesh.Handler
		handled func() int
	}
	for name, works := range map[string]func(context.Context, pair) bool{
		"Subscribe": func(ctx context.Context, p pair) bool {
			testutil.Lend("room", func(s string) { _, _ = p.b.Subscribe(s, mesh.Subscriber{Message: p.handler}) })
			return p.a.Publish(ctx, "room", nil) == nil && p.handled() == 1
		},
		"Handle": func(ctx context.Context, p pair) bool {
			testutil.Lend("room", func(s string) { _ = p.b.Handle(s, p.handler) })
			return p.a.Send(ctx, p.b.Self(), "room", nil) == nil && p.handled() == 1
		},
		"Send": func(ctx context.Context, p pair) bool {
			_ = p.b.Handle("room", p.handler)
			for i := range 200 { // more than one window of credit, in small and large messages
				data := make([]byte, []int{10, 100 << 10}[i%2])
				testutil.Lend("room", func(s string) { _ = p.a.Send(ctx, p.b.Self(), s, data, mesh.WithHeader(s, s)) })
			}
			return p.handled() == 200 && p.Stop(0) == nil
		},
		"Tracer": func(ctx context.Context, p pair) bool {
			var tracer subjectTracer
			p.a.SetTracer(&tracer)
			testutil.Lend("room", func(s string) { _ = p.a.Send(ctx, transport.Node(s), s, nil) })
			return tracer.sent[0].Subject == "room" && tracer.sent[0].Node == "room"
		},
		"ListenService": func(ctx context.Context, p pair) bool {
			testutil.Lend("room", func(s string) { _, _ = p.b.ListenService(s) })
			conn, err := p.a.Dial(ctx, p.b.Self(), "room")
			return err == nil && conn.Close() == nil
		},
		"SetMeta": func(_ context.Context, p pair) bool {
			testutil.Lend("room", func(s string) { _ = p.a.SetMeta(map[string]string{s: s}) })
			time.Sleep(time.Second)
			return p.Node(0).Members().Self().Meta["room"] == "room"
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, 2, clustertest.Options{})
				var count atomic.Int64
				p := pair{Cluster: c, a: c.Node(0).Mesh(), b: c.Node(1).Mesh()}
				p.handler = func(context.Context, mesh.Message) { count.Add(1) }
				p.handled = func() int { time.Sleep(time.Second); return int(count.Load()) }

				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if !works(ctx, p) {
					t.Error("the mesh has kept the caller's string")
				}
			})
		})
	}
}

// Small messages that arrive together share a block of memory.
func TestHandlersAndCallersMayAppendToData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ms := start(t, 2, mesh.Config{})
		c.Delay(time.Millisecond)
		check := func(data []byte) {
			time.Sleep(time.Second) // until the others have arrived
			clear(data[len(data):cap(data)])
			time.Sleep(time.Second)
			if string(data) != "intact" {
				t.Errorf("got %q", data)
			}
		}
		testutil.Must(t, ms[1].Handle("s", func(_ context.Context, m mesh.Message) { check(m.Data) }))
		testutil.Must(t, ms[1].Respond("s", func(_ context.Context, m mesh.Message) ([]byte, error) {
			check(m.Data)
			return m.Data, nil
		}))

		for range 10 {
			testutil.Must(t, ms[0].Send(t.Context(), ms[1].Self(), "s", []byte("intact")))
			go func() { check(testutil.MustGet(ms[0].Request(t.Context(), ms[1].Self(), "s", []byte("intact")))) }()
		}
		time.Sleep(time.Minute)
	})
}
