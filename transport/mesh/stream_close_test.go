package mesh

import (
	"errors"
	"io"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/stream"
)

// A client that half-closes gets the whole answer, even if the server never reads to EOF and
// closes early.
func TestAnswerAfterHalfClose(t *testing.T) {
	t.Parallel()
	halfClose := func(c net.Conn) error { return c.(*stream.Conn).CloseWrite() } //nolint:forcetypeassert // the type is known
	const total = 4 << 20                                                        // much of it waits in the kernel
	for _, tt := range []struct {
		name   string
		change func(*Config)
		late   bool // the client half-closes after the server has closed
		leaves bool // the server also closes its mesh
	}{
		{name: "secret", late: false, leaves: false},
		{name: "secret, late", late: true, leaves: false},
		{name: "secret, server leaves", late: false, leaves: true},
		{name: "insecure", change: withoutTLS, late: false, leaves: false},
		{name: "insecure, late", change: withoutTLS, late: true, leaves: false},
		{name: "insecure, server leaves", change: withoutTLS, late: false, leaves: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			a, b, l := servicePair(t, tt.change)
			c1, c2 := openStream(t, a, b, l)
			if _, err := c1.Write([]byte("a question")); err != nil {
				t.Fatal(err)
			}
			if !tt.late {
				must(t, halfClose(c1))
			}
			closed := make(chan struct{})
			go func() {
				defer close(closed)
				if _, err := c2.Write(make([]byte, total)); err != nil {
					t.Error(err)
				}
				_ = c2.Close()
				if tt.leaves {
					_ = b.Close()
				}
			}()
			got := int64(0)
			if tt.late {
				var err error
				if got, err = io.CopyN(io.Discard, c1, total/2); err != nil {
					t.Fatal(err)
				}
				<-closed
				must(t, halfClose(c1))
			}

			n, err := io.Copy(io.Discard, c1)
			if got += n; err != nil || got != total {
				t.Errorf("got %d bytes, want %d; error: %v", got, total, err)
			}
			<-closed
		})
	}
}

// A writer notices the other end's Close without reading.
func TestWriteFailsAfterRemoteClose(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("on other systems, a closed stream keeps reading until a timeout")
	}
	a, b, l := servicePair(t, nil)
	c1, c2 := openStream(t, a, b, l)
	_ = c2.Close()
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		if _, err := c1.Write([]byte("data")); err != nil {
			break
		}
		if time.Since(began) > 5*time.Second {
			t.Fatal("Write still succeeds 5s after the other end closed")
		}
	}
}

// Close ends a blocked Write. It doesn't wait to send close_notify, which would be unreadable
// after half a record.
func TestCloseEndsAWrite(t *testing.T) {
	t.Parallel()
	a, b, l := servicePair(t, nil)
	c1, c2 := openStream(t, a, b, l)
	wrote := make(chan error, 1)
	go func() { _, err := c1.Write(make([]byte, 64<<20)); wrote <- err }()
	if _, err := io.ReadFull(c2, make([]byte, 1)); err != nil { // the Write has started
		t.Fatal(err)
	}
	time.Sleep(100 * time.Millisecond) // let the buffers fill
	began := time.Now()
	if err := c1.Close(); err != nil {
		t.Error(err)
	}
	if took := time.Since(began); took > 3*time.Second {
		t.Errorf("Close took %s, want at most 3s", took)
	}
	if err := <-wrote; !errors.Is(err, net.ErrClosed) {
		t.Errorf("Write: got %v, want net.ErrClosed", err)
	}
	if _, err := io.Copy(io.Discard, c2); err == nil {
		t.Error("the reader got EOF after truncated data, want an error")
	}
}
