//go:build linux

package leader_test

import (
	"context"
	"io"
	"net"
	"os/signal"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

type backends [2]string

// runProxy forwards the mesh's port to the first backend, and after GoAhead, to the second. The switch resets
// the clients' connections, but tells the first backend nothing. The port stays open all the time.
func runProxy(ctx context.Context, backends backends) error {
	switched, stop := signal.NotifyContext(context.Background(), testnode.GoAhead)
	defer stop()
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", ":4370")
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = listener.Close() })

	for {
		client, err := listener.Accept()
		if err != nil {
			return nil //nolint:nilerr // the test has ended
		}
		if switched.Err() == nil {
			go forward(switched, client.(*net.TCPConn), backends[0])
		} else {
			go forward(ctx, client.(*net.TCPConn), backends[1])
		}
	}
}

// forward connects a client with a backend, and resets the client when ctx ends.
func forward(ctx context.Context, client *net.TCPConn, backend string) {
	defer client.Close()
	server, err := new(net.Dialer).DialContext(ctx, "tcp", backend+":4370")
	if err != nil {
		return
	}
	defer server.Close()
	defer context.AfterFunc(ctx, func() { _ = client.SetLinger(0); _ = client.Close() })()

	go func() {
		if _, _ = io.Copy(server, client); ctx.Err() == nil {
			_ = server.Close()
		}
	}()
	_, _ = io.Copy(client, server)
	_, _ = io.Copy(io.Discard, server) // after the switch, until the backend gives up
}
