package memberlist

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"

	swim "github.com/hashicorp/memberlist"
	"github.com/libcluster-go/cluster/transport"
)

const (
	maxPacket  = 1000    // bytes of a broadcast, which fit into a packet with all that is around them
	maxStream  = 1 << 20 // bytes of other messages
	maxWaiting = 256     // messages that wait for the handler
)

// encode returns a message: the sender's name, a line feed, and the data.
func (t *Transport) encode(data []byte) []byte { return append([]byte(t.self+"\n"), data...) }

// Send sends up to 1 MiB to a member, over a TCP connection of its own. It returns once the
// data is written, not when it is handled. n is the Node of one of the links.
func (t *Transport) Send(ctx context.Context, n transport.Node, data []byte) error {
	if len(data) > maxStream {
		return fmt.Errorf("memberlist: Send of %d bytes; want at most %d", len(data), maxStream)
	}
	to := transport.Node(n.Addr())
	if !t.linked(to) {
		return fmt.Errorf("memberlist: Send to %s: it is not a member", n)
	}
	b := t.encode(data) // now, because the caller may reuse data once ctx is done
	return do(ctx, func() error { return t.list.SendReliable(recipient(to), b) })
}

// recipient returns a member's address as memberlist wants it. The nodes that its Members
// method returns aren't safe to read, because it keeps changing them.
func recipient(n transport.Node) *swim.Node {
	return &swim.Node{Name: string(n), Addr: net.ParseIP(n.Host()), Port: uint16(n.Port())} //nolint:gosec // a port
}

// Broadcast sends up to 1,000 bytes to all other members, in a UDP packet each, which can get
// lost.
func (t *Transport) Broadcast(data []byte) error {
	if len(data) > maxPacket {
		return fmt.Errorf("memberlist: Broadcast of %d bytes; want at most %d", len(data), maxPacket)
	}
	var errs []error
	for _, l := range t.Links() {
		errs = append(errs, t.list.SendBestEffort(recipient(l.Node), t.encode(data)))
	}
	return errors.Join(errs...)
}

// NotifyMsg takes a message from memberlist, which reuses b.
func (t delegate) NotifyMsg(b []byte) {
	select {
	case t.messages <- bytes.Clone(b):
	default:
		t.config.Logger.Debug("a message is dropped because Config.Handler is too slow")
	}
}

// handle calls the handler until the node is closed.
func (t *Transport) handle() {
	for {
		select {
		case m := <-t.messages:
			if from, data, ok := bytes.Cut(m, []byte("\n")); ok && t.config.Handler != nil {
				t.config.Handler(transport.Node(from), data)
			}
		case <-t.closed:
			return
		}
	}
}
