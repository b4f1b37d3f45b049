package flow

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/async/tasks"
	"github.com/libcluster-go/cluster/transport/mesh/internal/socket"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A sender stops when acks stop. When it gives up, the receiver frees the message's memory.
func TestWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		raw := socket.NewConn(t.Context(), ours)
		out := NewOutbox(&Options{Limit: 1, Tasks: tasks.New()}, raw, raw, func() bool { return false })
		s := NewSender(out, func() time.Duration { return 3 * partTime }, time.Hour, nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		go s.Send(ctx, wire.Message{Type: wire.TypeMessage, Subject: "s", Data: make([]byte, 1<<20)}, true)
		ackOnce := sync.OnceFunc(s.Acked)
		r := Receiver{Budget: NewBudget(2 << 20), Limits: wire.Limits{MaxMessage: 1 << 20}, Control: func(t wire.Type, payload []byte) {
			if t == wire.TypeAck {
				ackOnce()
			} else if grant, err := wire.DecodeGrant(payload); err == nil {
				s.Granted(grant)
			}
		}}
		_, payload, _ := wire.Read(theirs, wire.MaxWhole)
		for r.Begin(payload); r.Budget.Used() > 0; r.Part(payload) {
			_, payload, _ = wire.Read(theirs, wire.MaxWhole)
		}
		if want := uint(minWindow + 3 + partsPerAck); r.parts != want {
			t.Errorf("got %d parts, want %d", r.parts, want)
		}
	})
}

func TestBrokenParts(t *testing.T) {
	r := Receiver{Budget: NewBudget(700_000), Limits: wire.Limits{MaxMessage: 100_000}, Control: func(wire.Type, []byte) {}}
	announce := func(n, length uint32, needsRoom bool) error {
		return r.Begin(wire.Large{Number: n, Type: wire.TypeReply, Length: length, NeedsRoom: needsRoom}.Encode())
	}
	begin := func(n uint32) error { return announce(n, 70_000, true) }
	part := func(n byte, size int) error {
		_, err := r.Part(append([]byte{3: n}, make([]byte, size)...))
		return err
	}

	_, _, noNumber := wire.ParseHeader(wire.AppendHeader(nil, wire.TypePart, 3))
	for i, step := range []struct {
		err    error
		broken bool
	}{
		{noNumber, true},
		{part(0, 1), true},
		{begin(0), false},
		{begin(0), true},
		{part(0, 60_000), false},
		{part(0, 10_001), true},
		{begin(1), false},
		{begin(2), false},
		{begin(3), false},
		{begin(4), false},
		{begin(5), false},
		{part(5, 1), true}, // not granted
		{errors.Join(part(1, 1), part(2, 1), part(3, 1)), false},
		{part(4, 1), true}, // too many are open
		{announce(6, 70_000, false), true},
		{announce(6, 200_000, true), true},
	} {
		if errors.Is(step.err, wire.ErrProtocol) != step.broken {
			t.Errorf("step %d: got %v, want ErrProtocol: %t", i, step.err, step.broken)
		}
	}
	if r.Close(); r.Budget.Used() != 0 {
		t.Errorf("Used = %d after Close, want 0", r.Budget.Used())
	}
}
