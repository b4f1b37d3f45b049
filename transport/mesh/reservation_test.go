package mesh

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/libcluster-go/cluster/internal/test/long"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// budgetForOne is the smallest budget that a node can have: a subject gets enough for one message.
func budgetForOne(c *Config) { c.MaxMessage, c.ReceiveLarge = 2<<20, 4<<20 }

// Each node's responders hold its whole budget, and forward their requests to the other node.
func TestForwardedRequestsGetReservations(t *testing.T) {
	long.Test(t)
	for _, subjects := range []int{1, 15} {
		t.Run(fmt.Sprint(subjects, " subjects"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { forwardWithoutReservation(t, subjects) })
		})
	}
}

func forwardWithoutReservation(t *testing.T, subjects int) {
	t.Helper()
	f := newFakeNet()
	limits := func(c *Config) { c.MaxMessage, c.ReceiveLarge = 2<<20, (subjects+1)*2<<20 }
	nodes := []*control{f.listen(t, 0, limits), f.listen(t, 1, limits)}
	for i, m := range nodes {
		responders := map[string]Responder{"store": func(context.Context, Message) ([]byte, error) { return nil, nil }}
		for s := range subjects {
			responders[fmt.Sprint("front", s)] = func(ctx context.Context, msg Message) ([]byte, error) {
				time.Sleep(time.Second) // until the other responders have their reservations
				return m.Request(ctx, nodes[1-i].Self(), "store", msg.Data)
			}
		}
		RespondAll(t, m, responders)
	}
	connect(t, nodes[0], nodes[1])

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	data := make([]byte, 2<<20)
	var callers sync.WaitGroup
	for s := range subjects {
		for i, m := range nodes {
			callers.Go(func() {
				if _, err := m.Request(ctx, nodes[1-i].Self(), fmt.Sprint("front", s), data); err != nil {
					t.Error(err)
				}
			})
		}
	}
	callers.Wait()
}

func TestUnreadReplyHoldsNoReservation(t *testing.T) {
	m, honest := listen(t, budgetForOne), listen(t, budgetForOne)
	called := make(chan struct{}, 2)
	RespondAll(t, m, map[string]Responder{"echo": func(_ context.Context, msg Message) ([]byte, error) {
		called <- struct{}{}
		return msg.Data, nil
	}})
	connect(t, honest, m)

	data := make([]byte, 2<<20)
	sendLarge(t, m, "echo", wire.Message{Type: wire.TypeRequest, ID: 1, Subject: "echo", Data: data})
	<-called

	if _, err := honest.Request(t.Context(), m.Self(), "echo", data); err != nil {
		t.Fatal(err)
	}
	if peerCount(m) != 2 {
		t.Error("the request was answered only after the other peer had lost its link")
	}
}

func TestUnreadReplyDoesNotKeepItsRequest(t *testing.T) {
	m := listen(t, budgetForOne)
	requests := make(chan weak.Pointer[byte], 1)
	RespondAll(t, m, map[string]Responder{"get": func(_ context.Context, msg Message) ([]byte, error) {
		requests <- weak.Make(&msg.Data[0])
		return make([]byte, 2<<20), nil
	}})

	sendLarge(t, m, "get", wire.Message{Type: wire.TypeRequest, ID: 1, Subject: "get", Data: make([]byte, 2<<20)})
	request := <-requests
	eventually(t, "the request is freed", func() bool {
		runtime.GC()
		return request.Value() == nil
	})
	if peerCount(m) != 1 {
		t.Error("the request was freed only after the peer had lost its link")
	}
}

func TestLargeMessageMustKeepItsSubject(t *testing.T) {
	m := listen(t, budgetForOne)
	HandleAll(t, m, map[string]Handler{"real": func(context.Context, Message) { t.Error("the message was delivered") }})

	conn := sendLarge(t, m, "other", wire.Message{Type: wire.TypeMessage, Subject: "real", Data: make([]byte, 2<<20)})
	_, _ = io.Copy(io.Discard, conn) // until the link ends
	eventually(t, "the reservation is released", func() bool { return m.held() == 0 })
}

// sendLarge links with m, announces a message for a subject, and sends it. It grants no reservation for a reply.
func sendLarge(t *testing.T, m *control, subject string, msg wire.Message) net.Conn {
	t.Helper()
	conn, err := newIntruder(t).link(m)
	must(t, err)
	t.Cleanup(func() { conn.Close() })

	payload := slices.Concat(msg.Head(nil)[wire.HeaderSize:], msg.Data)
	large := wire.Large{Type: msg.Type, Length: uint32(len(payload)), NeedsReservation: true, Subject: subject}
	must(t, writeFrame(conn, wire.TypeBacklog, wire.Backlog{}.Encode()))
	must(t, writeFrame(conn, wire.TypeLarge, large.Encode()))
	for frame := wire.Type(0); frame != wire.TypeGrant; {
		frame, _, err = wire.Read(conn, wire.MaxFrame)
		must(t, err)
	}

	for part := range slices.Chunk(payload, 64<<10) {
		must(t, writeFrame(conn, wire.TypePart, binary.BigEndian.AppendUint32(nil, large.Number), part))
	}
	return conn
}
