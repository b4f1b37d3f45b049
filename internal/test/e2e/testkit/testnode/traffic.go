//go:build linux

package testnode

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"net"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

const (
	talkInterval = 100 * time.Millisecond // between two messages to a node
	chatInterval = 300 * time.Millisecond
	requestTime  = 30 * time.Second // limits each request

	// A loaded link or stream carries 300 kB/s, which fills the socket buffers of a frozen peer.
	chunkSize = 30_000
)

// answer makes the node receive messages, and echo requests and streams.
func (n *node) answer() error {
	if n.cfg.OwnConnect {
		return nil
	}

	m := n.sup.Mesh()
	streams := testutil.MustGet(m.ListenService("echo"))
	n.work.Go(func() error {
		for {
			conn, err := streams.Accept()
			if err != nil {
				return nil // the mesh is closed
			}
			n.work.Go(func() error {
				_, _ = io.Copy(conn, conn)
				_ = conn.Close() // so that the other end notices a failure
				return nil
			})
		}
	})
	echo := func(_ context.Context, msg mesh.Message) ([]byte, error) { return msg.Data, nil }
	return errors.Join(m.Handle("talk", n.hear), m.Handle("bulk", n.hear), m.Respond("echo", echo))
}

// startTraffic sends a node all that the config asks for, until stop is called.
func (n *node) startTraffic(ctx context.Context, to cluster.Node) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var work sync.WaitGroup
	keepSending := func(subject string, size int, pause time.Duration) {
		for ; ctx.Err() == nil; async.Sleep(ctx, pause) {
			n.send(ctx, to, subject, size)
		}
	}

	if n.cfg.Talk > 0 {
		work.Go(func() { n.talk(ctx, to) })
	}
	if n.cfg.Requests {
		work.Go(func() {
			for ; ctx.Err() == nil; async.Sleep(ctx, 10*time.Millisecond) {
				n.request(ctx, to)
			}
		})
	}
	if n.cfg.Bulk {
		work.Go(func() { keepSending("bulk", 16<<20, 0) })
	}
	if n.cfg.LateBulk {
		work.Go(func() {
			select {
			case <-n.goAhead:
				n.send(ctx, to, "bulk", 16<<20)
			case <-ctx.Done():
			}
		})
	}
	if n.cfg.Chat {
		work.Go(func() { keepSending("talk", 16, chatInterval) })
	}
	if n.cfg.LoadTo == to.Host() {
		work.Go(func() { keepSending("talk", chunkSize, talkInterval) })
		work.Go(func() { n.fillStream(ctx, to) })
	}
	for range n.cfg.IdleStreams {
		work.Go(func() { n.keepIdleStream(ctx, to) })
	}
	return func() { cancel(); work.Wait() }
}

func (n *node) talk(ctx context.Context, to cluster.Node) {
	for n.cfg.Streams && n.tryStream(ctx, to) != nil && ctx.Err() == nil {
		async.Sleep(ctx, talkInterval)
	}
	for ctx.Err() == nil {
		n.send(ctx, to, "talk", n.cfg.Talk)
		n.request(ctx, to)
		async.Sleep(ctx, talkInterval)
	}
}

func (n *node) request(ctx context.Context, to cluster.Node) {
	within, cancel := context.WithTimeout(ctx, requestTime)
	defer cancel()
	_, err := n.sup.Mesh().Request(within, to, "echo", []byte("hello"))
	n.recordFailure(ctx, to, err)
	n.note(func(r *Report) { r.Requests++ })
}

func (n *node) checkLateStreams(ctx context.Context) {
	if !n.cfg.LateStreams {
		return
	}
	for _, link := range n.sup.Status().Links {
		within, cancel := context.WithTimeout(ctx, 10*time.Second)
		_, err := n.sup.Mesh().Dial(within, link.Node, "echo")
		cancel()
		n.recordFailure(ctx, link.Node, err)
		n.update(func(r *Report) { r.Checked++ })
	}
}

func (n *node) tryStream(ctx context.Context, to cluster.Node) error {
	conn, err := n.sup.Mesh().Dial(ctx, to, "echo")
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	return sayHello(conn)
}

func sayHello(conn net.Conn) error {
	if _, err := conn.Write([]byte("hello")); err != nil {
		return err
	}
	_, err := io.ReadFull(conn, make([]byte, 5))
	return err
}

// openStream returns a stream that is closed when ctx is done. It keeps trying until then, and may return nil.
func (n *node) openStream(ctx context.Context, to cluster.Node) net.Conn {
	for ; ctx.Err() == nil; async.Sleep(ctx, time.Second) {
		if conn, err := n.sup.Mesh().Dial(ctx, to, "echo"); err == nil {
			context.AfterFunc(ctx, func() { conn.Close() })
			return conn
		}
	}
	return nil
}

func (n *node) fillStream(ctx context.Context, to cluster.Node) {
	conn := n.openStream(ctx, to)
	if conn == nil {
		return
	}
	go func() { _, _ = io.Copy(io.Discard, conn) }() // ends with conn
	for chunk := make([]byte, chunkSize); ctx.Err() == nil; async.Sleep(ctx, talkInterval) {
		_, err := conn.Write(chunk)
		n.recordFailure(ctx, to, err)
	}
}

func (n *node) keepIdleStream(ctx context.Context, to cluster.Node) {
	conn := n.openStream(ctx, to)
	if conn == nil {
		return
	}
	n.update(func(r *Report) { r.Opened++ })
	select {
	case <-n.goAhead:
		n.recordFailure(ctx, to, sayHello(conn))
		n.update(func(r *Report) { r.Checked++ })
	case <-ctx.Done():
	}
}

// send sends the next message of a conversation. A conversation is all messages to one node on one
// subject. Each message consists of the conversation's ID, a sequence number, and bytes derived
// from that.
func (n *node) send(ctx context.Context, to cluster.Node, subject string, size int) {
	id := maphash.String(n.ids, string(to)+subject)
	n.mu.Lock()
	n.sent[id]++
	number := n.sent[id]
	n.mu.Unlock()
	data := bytes.Repeat([]byte{byte(number)}, size)
	binary.BigEndian.PutUint64(data, id)
	binary.BigEndian.PutUint64(data[8:], number)
	n.recordFailure(ctx, to, n.sup.Mesh().Send(ctx, to, subject, data))
}

// recordFailure keeps the first error with each node that isn't due to the end of the link.
func (n *node) recordFailure(ctx context.Context, to cluster.Node, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.report.Failed[to] == "" {
		n.report.Failed[to] = err.Error()
	}
}

func (n *node) hear(_ context.Context, msg mesh.Message) {
	id, number := binary.BigEndian.Uint64(msg.Data), binary.BigEndian.Uint64(msg.Data[8:])
	whole := bytes.Count(msg.Data[16:], []byte{byte(number)}) == len(msg.Data)-16
	n.mu.Lock()
	defer n.mu.Unlock()
	last := n.heard[id]
	n.heard[id] = number
	if msg.Subject == "talk" {
		n.report.Heard[msg.From] = time.Now()
	} else {
		n.report.Bulk++
	}
	if (number <= last || !whole) && n.report.Wrong == "" {
		n.report.Wrong = fmt.Sprintf("%s message %d of %s after %d, whole: %t", msg.Subject, number, msg.From, last, whole)
	}
	if last > 0 && number > last+1 && n.report.Failed[msg.From] == "" {
		n.report.Failed[msg.From] = fmt.Sprintf("%s message %d came after %d", msg.Subject, number, last)
	}
}
