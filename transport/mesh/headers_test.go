package mesh_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh"
)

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
				w.must(send(data, mesh.WithHeader("a", ""), mesh.WithHeader("b", long)))
				if msg := <-got; len(msg.Data) != size || len(msg.Header) != 2 || msg.Header["b"] != long {
					w.Errorf("%s of %d bytes: got %d bytes and the headers %.20q", name, size, len(msg.Data), msg.Header)
				}

				w.must(send(data))
				w.want("no headers", (<-got).Header == nil, true)
			}

			for key, value := range map[string]string{"": "", strings.Repeat("k", 256): "", "k": strings.Repeat("v", maxHeader-3)} {
				w.wantError(send(nil, mesh.WithHeader(key, value)), mesh.ErrTooLarge)
			}
		}
		w.must(w.a.Close()) // all credit has come back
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
				w.must(w.a.Send(w.Context(), w.b.Self(), "s", []byte(text), mesh.WithHeader("k", text)))
			} else {
				w.must(w.a.Send(w.Context(), w.b.Self(), "s", nil))
			}
		}
		synctest.Wait()
		w.want("handled", handled, 300)
		w.must(w.a.Close())
	})
}

func TestHeadersNeedCredit(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		w.b.Handle("s", stuck)
		header, accepted := mesh.WithHeader("k", strings.Repeat("v", 4*kib)), 0
		for w.a.Send(w.within(time.Millisecond), w.b.Self(), "s", nil, header) == nil {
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
