//go:build linux

package bench

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/child"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// BenchmarkRequests compares Mesh.Request with unary gRPC calls. Requests and replies
// have 64 bytes.
func BenchmarkRequests(b *testing.B) {
	for _, tt := range []struct {
		name    string
		callers int
		procs   int // zero keeps GOMAXPROCS
		work    time.Duration
	}{
		{name: "1-caller", callers: 1},
		{name: "64-callers", callers: 64},
		{name: "64-callers-1-proc", callers: 64, procs: 1},
		{name: "1000-callers-50ms", callers: 1000, work: 50 * time.Millisecond},
	} {
		for _, s := range systems() {
			b.Run(tt.name+"/system="+s.name, func(b *testing.B) {
				previous := runtime.GOMAXPROCS(tt.procs)
				defer runtime.GOMAXPROCS(previous)

				server := start(b, s.name, serverConfig{Work: tt.work})
				c := s.dial(b, receive[string](b, server))

				load{send: c.request, senders: tt.callers, size: 64, receivers: []*child.Process{server}}.measure(b)
			})
		}
	}
}

// BenchmarkOneWay compares Mesh.Send with a gRPC stream.
func BenchmarkOneWay(b *testing.B) {
	for _, tt := range []struct {
		name      string
		size      int
		roundTrip time.Duration
	}{
		{name: "64B", size: 64},
		{name: "1KiB", size: 1024},
		{name: "1KiB-100ms", size: 1024, roundTrip: 100 * time.Millisecond},
	} {
		for _, s := range systems() {
			b.Run(tt.name+"/system="+s.name, func(b *testing.B) {
				server := start(b, s.name, serverConfig{})
				addr := receive[string](b, server)
				if tt.roundTrip > 0 {
					proxy := start(b, "proxy", proxyConfig{Target: addr, Delay: tt.roundTrip / 2})
					addr = receive[string](b, proxy)
				}
				c := s.dial(b, addr)

				load{send: c.send, senders: 1, size: tt.size, roundTrip: tt.roundTrip, receivers: []*child.Process{server}}.measure(b)
			})
		}
	}
}

// A system carries messages and requests. Its server is the child process whose role is
// the system's name, and whose first report is its address.
type system struct {
	name string
	dial func(tb testing.TB, addr string) client
}

func systems() []system { return []system{{"mesh", dialMesh}, {"gRPC", dialGRPC}} }

type client struct{ send, request func(data []byte) error }

type serverConfig struct {
	Work time.Duration // how long the server sleeps before it replies
}

// listenMesh returns a mesh with default settings.
func listenMesh() (*mesh.Mesh, error) {
	return mesh.Listen(mesh.Config{Secrets: []string{secret}, Bind: loopback})
}

func serveMesh(ctx context.Context, config serverConfig) error {
	m, err := listenMesh()
	if err != nil {
		return err
	}

	var count counter
	m.Handle(subject, func(_ context.Context, msg mesh.Message) { count.handle(msg.Data) })
	m.Respond(subject, func(_ context.Context, msg mesh.Message) ([]byte, error) {
		count.handle(msg.Data)
		if len(msg.Data) > 0 {
			time.Sleep(config.Work)
		}
		return msg.Data, nil
	})

	child.Report(m.Self())
	<-ctx.Done()
	return m.Close()
}

func dialMesh(tb testing.TB, addr string) client {
	tb.Helper()
	ctx := tb.Context()

	m, err := listenMesh()
	must(tb, err)
	tb.Cleanup(func() { m.Close() })

	must(tb, m.Connect(ctx, transport.Node(addr)))
	peer := m.Snapshot().Links[0].Node // addr may be a proxy

	return client{
		send: func(data []byte) error { return m.Send(ctx, peer, subject, data) },
		request: func(data []byte) error {
			_, err := m.Request(ctx, peer, subject, data)
			return err
		},
	}
}
