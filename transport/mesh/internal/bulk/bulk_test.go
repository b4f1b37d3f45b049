package bulk

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/outbox"
	"github.com/libcluster-go/cluster/transport/mesh/internal/sock"
	"github.com/libcluster-go/cluster/transport/mesh/internal/tasks"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// TestWindow: a sender stops without acks, and what it gives up frees the receiver's memory.
func TestWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		raw := sock.New(t.Context(), ours)
		s := NewSender(outbox.New(&outbox.Options{Limit: 1, Tasks: tasks.New()}, raw, raw), 3*partTime)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		go s.Send(ctx, wire.Message{Type: wire.TypeMessage, Subject: "s", Data: make([]byte, 1<<20)})
		r := Receiver{Budget: &Budget{Limit: 2 << 20}, MaxData: 1 << 20, Ack: sync.OnceFunc(s.Acked)}
		_, payload, _ := wire.Read(theirs, wire.MaxWhole)
		for r.Begin(payload); r.Budget.Used.Load() > 0; r.Part(payload) {
			_, payload, _ = wire.Read(theirs, wire.MaxWhole)
		}
		if want := uint(minWindow + 3 + partsPerAck); r.parts != want {
			t.Errorf("%d parts have arrived, want %d", r.parts, want)
		}
	})
}

func TestBrokenParts(t *testing.T) {
	r := Receiver{Budget: &Budget{Limit: 200_000}, MaxData: 1 << 20, Ack: func() {}}
	begin := func(n uint32) error {
		return r.Begin(wire.Large{Number: n, Type: wire.TypeReply, Length: 70_000}.Encode())
	}
	part := func(size int) error { _, err := r.Part(make([]byte, 4+size)); return err }
	_, _, noNumber := wire.ParseHeader(wire.AppendHeader(nil, wire.TypePart, 3))
	for i, step := range []struct {
		err    error
		broken bool
	}{
		{noNumber, true},
		{part(1), true},
		{begin(0), false},
		{begin(0), true},
		{part(60_000), false},
		{part(10_001), true},
		{begin(1), false},
		{begin(2), false},
		{begin(3), false},
		{begin(4), true},
	} {
		if errors.Is(step.err, wire.ErrProtocol) != step.broken {
			t.Errorf("step %d: %v", i, step.err)
		}
	}
	if r.Close(); r.Budget.Used.Load() != 0 {
		t.Error("memory is still held")
	}
}
