package removal_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/child"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/strategy/hostsfile"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

func runGRPCServer(ctx context.Context, addr string) error {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	context.AfterFunc(ctx, server.Stop)
	return server.Serve(listener)
}

// A pool holds a gRPC client for each node. Such a client redials forever, so only Disconnect releases it.
type pool struct {
	mu      sync.Mutex
	clients map[cluster.Node]*grpc.ClientConn
}

func (p *pool) connect(_ context.Context, n cluster.Node) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.clients[n] == nil {
		client, err := grpc.NewClient(n.Addr(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return err
		}
		p.clients[n] = client
	}
	p.clients[n].Connect()
	return nil
}

func (p *pool) disconnect(_ context.Context, n cluster.Node) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	client := p.clients[n]
	if client == nil {
		return nil
	}
	delete(p.clients, n)
	return client.Close()
}

func (p *pool) listNodes(context.Context) (ready []cluster.Node, _ error) {
	for n, client := range p.held() {
		if client.GetState() == connectivity.Ready {
			ready = append(ready, n)
		}
	}
	return ready, nil
}

func (p *pool) held() map[cluster.Node]*grpc.ClientConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.clients)
}

func TestPoolReleasesTheClientsOfDeadNodes(t *testing.T) {
	t.Parallel()
	addrs, err := child.FreeAddrs(3)
	testutil.Must(t, err)
	survivor, dead := cluster.Node(addrs[0]), cluster.Node(addrs[1]) // the third never runs
	start(t, "grpc", survivor)
	victim := start(t, "grpc", dead)

	hosts, p := newHostsFile(t, addrs...), &pool{clients: map[cluster.Node]*grpc.ClientConn{}}
	sup, err := cluster.Start([]cluster.Topology{{
		Name: "backends", Strategy: hostsfile.Strategy{Path: string(hosts)},
		Connect: p.connect, Disconnect: p.disconnect, ListNodes: p.listNodes,
	}}, cluster.WithRemoveGrace(grace), cluster.WithLogger(slog.New(slog.NewTextHandler(t.Output(), nil))))
	testutil.Must(t, err)
	t.Cleanup(func() {
		testutil.Must(t, inside.Stop(sup))
		for n := range p.held() {
			testutil.Must(t, p.disconnect(context.Background(), n))
		}
	})
	awaitLinks := func(want int) {
		t.Helper()
		testutil.Eventually(t, patience, func() error {
			if links := sup.Status().Links; len(links) != want {
				return fmt.Errorf("the links are %v; want %d", links, want)
			}
			return nil
		})
	}

	awaitLinks(2)
	victim.Kill()
	awaitLinks(1)
	before := p.held()
	if len(before) != 3 {
		t.Fatalf("the pool holds %d clients; want one for each listed node", len(before))
	}

	hosts.list(t, addrs[0])
	testutil.Eventually(t, patience, func() error {
		if held := slices.Collect(maps.Keys(p.held())); !slices.Equal(held, []cluster.Node{survivor}) {
			return fmt.Errorf("the pool holds clients for %v; want only %s", held, survivor)
		}
		return nil
	})
	if state := before[dead].GetState(); state != connectivity.Shutdown {
		t.Errorf("the dead node's client is %s", state)
	}
	_, err = healthpb.NewHealthClient(before[survivor]).Check(t.Context(), &healthpb.HealthCheckRequest{})
	testutil.Must(t, err)
}
