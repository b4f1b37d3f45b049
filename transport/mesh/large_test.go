package mesh

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// The messages of one subject arrive in order, whatever their sizes.
func TestLargeAndSmallStayInOrder(t *testing.T) {
	t.Parallel()
	const messages = 400
	sizes := []int{0, 10, 1000, 60_000, 70_000, 100_000, 10, 200_000}
	window, failed := make(chan struct{}, 8), make(chan string, messages)
	next := uint64(0)
	a := listen(t, withoutTLS)
	b := listen(t, func(c *Config) {
		withoutTLS(c)
		c.ReceiveQueue = 100 << 20
	})
	HandleAll(t, b, map[string]Handler{"n": func(_ context.Context, m Message) {
		got := binary.BigEndian.Uint64(m.Data)
		if want := 8 + sizes[got%uint64(len(sizes))]; got != next || len(m.Data) != want {
			failed <- fmt.Sprintf("got message %d with %d bytes, want message %d with %d bytes", got, len(m.Data), next, want)
		}
		next = got + 1
		<-window
	}})
	connect(t, a, b)
	ctx, cancel := context.WithTimeout(t.Context(), 3*testTimeout)
	defer cancel()
	for i := range uint64(messages) {
		select {
		case window <- struct{}{}:
		case <-ctx.Done():
			t.Fatalf("timed out waiting for the messages before %d", i)
		}

		data := make([]byte, 8+sizes[i%uint64(len(sizes))])
		binary.BigEndian.PutUint64(data, i)
		must(t, a.Send(ctx, b.Self(), "n", data))
	}
	for range cap(window) {
		select {
		case window <- struct{}{}:
		case <-ctx.Done():
			t.Fatal("timed out waiting for the last messages")
		}
	}
	close(failed)
	for f := range failed {
		t.Error(f)
	}
	eventually(t, "the receive budget to be released", func() bool { return b.held() == 0 })
}

// While a large message takes seconds to cross a slow network, pings, requests and small messages
// of other subjects still get through.
func TestSmallMessagesOvertakeLargeOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size, perSecond = 16 << 20, 1 << 20
		net := newFakeNet()
		net.SetBandwidth(perSecond)
		large, small := make(chan time.Time, 1), make(chan time.Time, 1)
		a := net.listen(t, 0, nil)
		b := net.listen(t, 1, nil)
		RespondAll(t, b, map[string]Responder{"echo": echo})
		HandleAll(t, b, map[string]Handler{
			"large": func(context.Context, Message) { large <- time.Now() },
			"small": func(context.Context, Message) { small <- time.Now() },
		})
		connect(t, a, b)
		events := a.Events(t.Context())
		<-events // the snapshot
		began := time.Now()
		sent := make(chan error, 1)
		go func() { sent <- a.Send(t.Context(), b.Self(), "large", make([]byte, size)) }()
		for range 5 {
			time.Sleep(time.Second)
			at := time.Now()
			must(t, a.Send(t.Context(), b.Self(), "small", nil))
			if took := (<-small).Sub(at); took > 100*time.Millisecond {
				t.Errorf("a small message took %s, want at most 100ms", took)
			}

			at = time.Now()
			if _, err := a.Request(t.Context(), b.Self(), "echo", []byte("hello")); err != nil || time.Since(at) > 200*time.Millisecond {
				t.Errorf("Request took %s and returned %v, want nil within 200ms", time.Since(at), err)
			}
		}
		if took := (<-large).Sub(began); took < size/perSecond*time.Second {
			t.Errorf("setup: the large message took %s, less than the bandwidth allows", took)
		}
		if err := <-sent; err != nil {
			t.Error(err)
		}
		wantNoEvents(t, events)
	})
}

// A transfer that is cancelled halfway holds no memory at the receiver, and doesn't block the next
// one.
func TestLargeMessageIsCancelled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		net.SetBandwidth(1 << 20)
		got := make(chan int, 1)
		a := net.listen(t, 0, nil)
		b := net.listen(t, 1, nil)
		HandleAll(t, b, map[string]Handler{"s": func(_ context.Context, m Message) { got <- len(m.Data) }})
		connect(t, a, b)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if err := a.Send(ctx, b.Self(), "s", make([]byte, 8<<20)); !errors.Is(err, ErrQueueFull) ||
			!errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Send: got %v, want ErrQueueFull and the context's cause", err)
		}
		if n := b.held(); n < 8<<20 {
			t.Errorf("setup: the receiver holds %d bytes during the transfer, want at least 8 MiB", n)
		}

		requestCtx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if _, err := a.Request(requestCtx, b.Self(), "s", make([]byte, 8<<20)); !errors.Is(err, ErrQueueFull) {
			t.Errorf("Request: got %v, want ErrQueueFull", err)
		}
		must(t, a.Send(t.Context(), b.Self(), "s", make([]byte, 100_000)))
		if n := <-got; n != 100_000 {
			t.Errorf("got %d bytes, want 100000", n)
		}
		synctest.Wait()
		if n := b.held(); n != 0 {
			t.Errorf("%d bytes of the receive budget are in use, want 0", n)
		}
	})
}

// If a node closes during a long transfer, Send fails and the peer still sees a graceful leave.
func TestCloseAbortsLargeMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		net.SetBandwidth(1 << 20)
		a, b := net.listen(t, 0, nil), net.listen(t, 1, nil)
		connect(t, a, b)
		events := b.Events(t.Context())
		sent := make(chan error, 2)
		for _, subject := range []string{"s", "s"} { // the second transfer never starts
			go func() { sent <- a.Send(t.Context(), b.Self(), subject, make([]byte, 16<<20)) }()
		}
		time.Sleep(time.Second)
		must(t, a.Close())
		for range 2 {
			if err := <-sent; !errors.Is(err, ErrClosed) {
				t.Errorf("Send: got %v, want ErrClosed", err)
			}
		}
		if down := nextDown(t, events); down.Reason != ReasonLeft {
			t.Errorf("got %+v, want reason %s", down, ReasonLeft)
		}
	})
}

// A peer that begins too many large messages loses its link, and their memory is freed.
func TestTooManyUnfinishedMessages(t *testing.T) {
	m, i := listen(t, nil), newIntruder(t)
	events := m.Events(t.Context())
	conn, err := i.link(m)
	must(t, err)
	var frames []byte
	for n := range uint32(10) { // only four get a reservation at a time
		frames = wire.Append(frames, wire.TypeLarge, wire.Large{
			Number: n, Type: wire.TypeMessage, Length: 10 << 20, NeedsReservation: true, Subject: "s",
		}.Encode())
		frames = wire.Append(frames, wire.TypePart, append(binary.BigEndian.AppendUint32(nil, n), "\x01sdata"...))
	}
	if _, err := conn.Write(frames); err != nil {
		t.Fatal(err)
	}
	if down := nextDown(t, events); down.Reason != ReasonLost {
		t.Errorf("got %+v, want reason %s", down, ReasonLost)
	}
	if n := m.held(); n != 0 {
		t.Errorf("%d bytes of the receive budget are in use, want 0", n)
	}
}
