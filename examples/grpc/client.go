package main

import (
	"context"
	"net"
	"sync"

	"github.com/libcluster-go/cluster"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
)

// serviceConfig sends each call to the next node, and waits while there is none. If a node
// dies before it begins to reply, the call is repeated on another. Remove the retry policy
// for methods that must not run twice.
const serviceConfig = `{
	"loadBalancingConfig": [{"round_robin": {}}],
	"methodConfig": [{
		"name": [{}],
		"waitForReady": true,
		"retryPolicy": {
			"maxAttempts": 5,
			"initialBackoff": "0.01s",
			"maxBackoff": "0.1s",
			"backoffMultiplier": 2,
			"retryableStatusCodes": ["UNAVAILABLE"]
		}
	}]
}`

// newClient returns a client that balances its calls over the linked nodes that offer a
// service with the mesh's ListenService.
func newClient(sup *cluster.Supervisor, service string) (*grpc.ClientConn, error) {
	dial := func(ctx context.Context, node string) (net.Conn, error) {
		return sup.Mesh().Dial(ctx, cluster.Node(node), service)
	}

	return grpc.NewClient("mesh:///"+service,
		grpc.WithResolvers(resolverBuilder{sup}),
		grpc.WithContextDialer(dial),
		grpc.WithDefaultServiceConfig(serviceConfig),
		// The mesh's streams are already authenticated and encrypted.
		grpc.WithTransportCredentials(insecure.NewCredentials()),
	)
}

type resolverBuilder struct{ sup *cluster.Supervisor }

func (resolverBuilder) Scheme() string { return "mesh" }

// Build starts a resolver that gives the client the ready peers, now and after each change.
func (b resolverBuilder) Build(_ resolver.Target, client resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	ctx, cancel := context.WithCancel(context.Background())
	r := &peerResolver{cancel: cancel}

	r.running.Go(func() {
		for members := range b.sup.WatchMembers(ctx) {
			var endpoints []resolver.Endpoint
			for _, m := range members.All() {
				if m.State == cluster.Ready && m.Linked && !m.Self {
					endpoints = append(endpoints, resolver.Endpoint{Addresses: []resolver.Address{{Addr: string(m.Node)}}})
				}
			}

			// An error asks for a newer list, which the next change brings.
			_ = client.UpdateState(resolver.State{Endpoints: endpoints})
		}
	})
	return r, nil
}

type peerResolver struct {
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// ResolveNow does nothing, because the client always has the latest list.
func (*peerResolver) ResolveNow(resolver.ResolveNowOptions) {}

// Close waits for the resolver to stop sending updates.
func (r *peerResolver) Close() {
	r.cancel()
	r.running.Wait()
}
