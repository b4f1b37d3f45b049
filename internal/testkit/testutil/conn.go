package testutil

import (
	"bytes"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// ShareConn checks that several goroutines can use each end of a connection at once, as they can with TCP. Unlike
// nettest.TestConn, it makes them wait together, and checks the data. It closes both ends.
func ShareConn(tb testing.TB, from, to net.Conn) {
	tb.Helper()
	const goroutines, size = 4, 1_500_000 // together, the writes exceed the buffers of TCP
	var running sync.WaitGroup
	defer running.Wait()
	defer from.Close()
	defer to.Close()
	Must(tb, from.SetDeadline(time.Now().Add(time.Minute)))
	Must(tb, to.SetDeadline(time.Now().Add(time.Minute)))

	// The reader falls behind. Each write must still arrive in one piece.
	for i := range byte(goroutines) {
		running.Go(func() {
			if _, err := from.Write(bytes.Repeat([]byte{i}, size)); err != nil {
				tb.Errorf("writer %d: %v", i, err)
			}
		})
	}
	time.Sleep(50 * time.Millisecond)
	got := make([]byte, size)
	for range goroutines {
		if _, err := io.ReadFull(to, got); err != nil || bytes.Count(got, got[:1]) != size {
			tb.Fatalf("got %v and %d bytes of one writer; want %d", err, bytes.Count(got, got[:1]), size)
		}
	}
	running.Wait()

	// The readers wait. Each byte must reach one of them, and the end must reach them all.
	var total atomic.Int64
	for i := range goroutines {
		running.Go(func() {
			n, err := io.Copy(io.Discard, to)
			if total.Add(n); err != nil {
				tb.Errorf("reader %d: %v", i, err)
			}
		})
	}
	_, err := from.Write(got)
	Must(tb, err)
	time.Sleep(50 * time.Millisecond)
	Must(tb, from.(interface{ CloseWrite() error }).CloseWrite())
	if running.Wait(); total.Load() != size {
		tb.Errorf("the readers got %d bytes; want %d", total.Load(), size)
	}
}
