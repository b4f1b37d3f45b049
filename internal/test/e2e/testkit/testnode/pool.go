//go:build linux

package testnode

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// PoolPort is where nodes with Config.OwnConnect listen.
const PoolPort = ":7000"

// withPool makes a topology link its nodes with a [pool]. The goroutines end with the process.
func withPool(t cluster.Topology) cluster.Topology {
	go serve(listen(context.Background(), PoolPort))
	p := &pool{conns: map[cluster.Node]net.Conn{}}
	t.Connect, t.Disconnect, t.ListNodes = p.connect, p.disconnect, p.list
	return t
}

func listen(ctx context.Context, addr string) net.Listener {
	return testutil.MustGet(new(net.ListenConfig).Listen(ctx, "tcp", addr))
}

// serve sends a byte every second on each connection.
func serve(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			for range time.Tick(time.Second) {
				if _, err := conn.Write([]byte{0}); err != nil {
					return
				}
			}
		}()
	}
}

// A pool has plain TCP connections. It gives up on one that has been silent for ten seconds.
type pool struct {
	mu    sync.Mutex
	conns map[cluster.Node]net.Conn
}

func (p *pool) connect(ctx context.Context, n cluster.Node) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", n.Addr())
	if err != nil {
		return err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns[n] = conn
	go func() {
		for err := error(nil); err == nil; _, err = conn.Read(make([]byte, 1)) {
			_ = conn.SetReadDeadline(time.Now().Add(10 * time.Second))
		}
		_ = p.disconnect(ctx, n)
	}()
	return nil
}

func (p *pool) disconnect(_ context.Context, n cluster.Node) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if conn := p.conns[n]; conn != nil {
		delete(p.conns, n)
		return conn.Close()
	}
	return nil
}

func (p *pool) list(context.Context) ([]cluster.Node, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.conns)), nil
}
