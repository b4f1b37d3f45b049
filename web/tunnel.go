package web

import (
	"io"
	"net"

	"github.com/libcluster-go/cluster/web/internal/mux"
)

// A tunnel is the owner's end of an upgraded connection, such as a WebSocket. A ReverseProxy calls io.Copy for each
// direction, which calls WriteTo and ReadFrom. As soon as one of them fails, the proxy closes both ends.
type tunnel struct {
	io.ReadCloser // the response's body, which may have buffered the first bytes

	owner   *mux.Substream
	buffers *buffers
}

func (t *tunnel) Write(p []byte) (int, error) { return t.owner.Write(p) }

// CloseWrite passes on the end of the client's data. It never fails, so that the client gets the rest.
func (t *tunnel) CloseWrite() error {
	_ = t.owner.CloseWrite()
	return nil
}

// WriteTo copies from the owner to the client. It always fails in the end, or the proxy would wait for the client
// to close its side.
func (t *tunnel) WriteTo(client io.Writer) (int64, error) {
	n, readErr, writeErr := t.buffers.copy(client, t)

	if c, ok := client.(interface{ CloseWrite() error }); ok && readErr == nil && writeErr == nil {
		_ = c.CloseWrite()
		<-t.owner.Ended.Done() // the owner may have closed only its writing side
	}
	return n, net.ErrClosed
}

// ReadFrom copies from the client to the owner. If the owner has closed, the client still gets the rest.
func (t *tunnel) ReadFrom(client io.Reader) (int64, error) {
	n, readErr, writeErr := t.buffers.copy(t, client)
	if writeErr != nil {
		_, readErr = io.Copy(io.Discard, client) // until WriteTo has returned
	}
	return n, readErr
}
