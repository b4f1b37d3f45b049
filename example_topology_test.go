package cluster_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
)

// An EchoPool holds one connection to each echo server.
type EchoPool struct {
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)

	conns sync.Map // from cluster.Node to net.Conn
}

// Connect waits for an answer, because a frozen process or a proxy also accepts a dial.
func (p *EchoPool) Connect(ctx context.Context, node cluster.Node) error {
	if _, connected := p.conns.Load(node); connected {
		return nil
	}
	conn, err := p.Dial(ctx, "tcp", node.Addr())
	if err != nil {
		return err
	}
	if err := pingEcho(conn); err != nil {
		conn.Close()
		return err
	}
	if _, connected := p.conns.LoadOrStore(node, conn); connected {
		conn.Close()
	}
	return nil
}

// Disconnect closes the connection, if there is one.
func (p *EchoPool) Disconnect(_ context.Context, node cluster.Node) error {
	if conn, ok := p.conns.LoadAndDelete(node); ok {
		conn.(net.Conn).Close()
	}
	return nil
}

// ListNodes drops the connections that don't answer, so that the supervisor calls Connect again. It pings all nodes at
// once, because it has only 5 seconds.
func (p *EchoPool) ListNodes(context.Context) (nodes []cluster.Node, _ error) {
	var pings sync.WaitGroup
	for node, conn := range p.conns.Range {
		pings.Go(func() {
			if conn := conn.(net.Conn); pingEcho(conn) != nil {
				p.conns.CompareAndDelete(node, conn)
				conn.Close()
			}
		})
	}
	pings.Wait()

	for node := range p.conns.Range {
		nodes = append(nodes, node.(cluster.Node))
	}
	return nodes, nil
}

// Close closes all connections. The supervisor's Stop leaves them open.
func (p *EchoPool) Close() {
	for _, conn := range p.conns.Range {
		conn.(net.Conn).Close()
	}
}

// pingEcho stands for the ping of your protocol.
func pingEcho(conn net.Conn) error {
	_ = conn.SetDeadline(time.Now().Add(3 * time.Second)) // if this fails, so does the write
	if _, err := fmt.Fprintln(conn); err != nil {
		return err
	}
	_, err := conn.Read(make([]byte, 1))
	return err
}

// Three functions replace the mesh with custom connections. For a complete program that also sends data, see
// examples/pool.
func ExampleTopology() {
	pool := &EchoPool{Dial: dialEcho} // for real servers, use a net.Dialer with a Timeout of 5 seconds
	defer pool.Close()

	sup, err := cluster.Start([]cluster.Topology{{
		Name:       "echo",
		Strategy:   static.Strategy{Hosts: []string{"echo1:7", "echo2:7"}},
		Connect:    pool.Connect,
		Disconnect: pool.Disconnect,
		ListNodes:  pool.ListNodes,
	}}, cluster.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		log.Panic(err)
	}
	defer sup.Stop()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	fmt.Println(sup.WaitConverged(ctx))
	for _, link := range sup.Status().Links {
		fmt.Println(link.Node)
	}
	// Output:
	// <nil>
	// echo1:7
	// echo2:7
}

// dialEcho connects to an echo server in memory.
func dialEcho(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	go io.Copy(server, server)
	return client, nil
}
