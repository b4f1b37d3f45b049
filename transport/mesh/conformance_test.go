package mesh_test

import (
	"context"
	"net"
	"net/netip"
	"testing"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/test/transporttest"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestConformance(t *testing.T) {
	transporttest.Test(t, transporttest.Harness{Bubble: true, New: func(t testing.TB) transporttest.Network {
		t.Helper()
		fake := newFakeNet()
		var second *testnet.Mesh
		const down = 9
		secret := mesh.NewSecret()
		hosts := map[string][]netip.Addr{"b.test": {mesh.HostIP(1)}, "partial.test": {mesh.HostIP(1), mesh.HostIP(down)}}
		holes := fake.BlackHoles(0, 1)
		t.Cleanup(fake.Heal)
		return transporttest.Network{
			Start: func(i int) (contract.Transport, func()) {
				m := fake.Listen(t, i, func(c *mesh.Config) { c.Lookup, c.Secrets = resolver(hosts).LookupNetIP, []string{secret} })
				if i == 1 {
					second = m
				}
				return m, func() { _ = m.Close() }
			},
			Crash: func() { mesh.Crash(second.Mesh) },
			Stranger: func() transport.Node {
				return fake.Listen(t, 5, func(c *mesh.Config) { c.Secrets = []string{mesh.NewSecret()} }).Self()
			},
			Alias: "b.test:4370", Partial: "partial.test:4370", Unresolved: "nobody.test:4370", Silent: holes[0],
		}
	}})
}

// A resolver has fixed answers.
type resolver map[string][]netip.Addr

func (r resolver) LookupNetIP(_ context.Context, _, host string) ([]netip.Addr, error) {
	if r[host] == nil {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return r[host], nil
}
