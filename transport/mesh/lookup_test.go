package mesh_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A slowResolver maps a network to the delay after which it answers 10.0.0.2. Lookups for other
// networks hang.
type slowResolver map[string]time.Duration

func (r slowResolver) LookupNetIP(ctx context.Context, network, _ string) ([]netip.Addr, error) {
	var answer <-chan time.Time
	if delay, ok := r[network]; ok {
		answer = async.Due(delay)
	}
	select {
	case <-answer:
		return []netip.Addr{netip.MustParseAddr("10.0.0.2")}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestSlowLookups(t *testing.T) {
	for name, tt := range map[string]struct {
		resolver slowResolver
		failures int
	}{
		"AAAA queries are dropped":            {slowResolver{"ip4": time.Millisecond}, 0},
		"the first server is dead":            {slowResolver{"ip": 5100 * time.Millisecond}, 1},
		"dead server and five search domains": {slowResolver{"ip": 26 * time.Second}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := testnet.NewNetwork(t)
				var c mesh.Config
				c.Lookup = tt.resolver.LookupNetIP
				m := network.Boot("10.0.0.1").Listen(c)
				network.Boot("10.0.0.2").Listen(mesh.Config{})

				for attempt := range 20 {
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					err := m.Connect(ctx, "web:4370")
					cancel()

					blamesDNS := errors.Is(err, contract.ErrUnresolved) &&
						inside.Advice(err) == inside.Advice(&net.DNSError{IsTimeout: true})
					if attempt < tt.failures && !blamesDNS {
						t.Errorf("attempt %d returned %v; want a lookup that timed out", attempt, err)
					}
					if attempt >= tt.failures && err != nil {
						t.Errorf("attempt %d: %v", attempt, err)
					}
					time.Sleep(10 * time.Second)
				}
			})
		})
	}
}

func TestDialWaitsForAKnownGoodAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := testnet.NewNetwork(t)
		a := network.Boot("10.0.0.1").Listen(mesh.Config{})
		b := network.Boot("10.0.0.2").Listen(mesh.Config{Advertise: "172.17.0.2"})
		_, err := b.ListenService("s")
		if err := errors.Join(err, a.Connect(t.Context(), "10.0.0.2:4370")); err != nil {
			t.Fatal(err)
		}

		network.Cut("10.0.0.1", "10.0.0.2")
		time.AfterFunc(4*time.Second, network.Heal)
		conn, err := a.Dial(t.Context(), b.Self(), "s")
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
	})
}

// A failingResolver answers 10.0.0.2, or fails with the error that it holds.
type failingResolver struct{ atomic.Pointer[net.DNSError] }

func (r *failingResolver) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	if err := r.Load(); err != nil {
		return nil, err
	}
	return []netip.Addr{netip.MustParseAddr("10.0.0.2")}, nil
}

func TestFailedLookups(t *testing.T) {
	servfail := &net.DNSError{Err: "server misbehaving", IsTemporary: true}
	nxdomain := &net.DNSError{Err: "no such host", IsNotFound: true}
	type step struct {
		after    time.Duration
		err      *net.DNSError
		connects bool
	}
	for name, steps := range map[string][]step{
		"the last answer counts for 10 minutes": {
			{0, nil, true}, {time.Minute, servfail, true}, {8 * time.Minute, servfail, true}, {2 * time.Minute, servfail, false},
		},
		"each answer starts them again":        {{0, nil, true}, {9 * time.Minute, nil, true}, {9 * time.Minute, servfail, true}},
		"a name that is gone has no addresses": {{0, nil, true}, {0, nxdomain, false}, {0, servfail, false}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network, resolver := testnet.NewNetwork(t), &failingResolver{}
				var c mesh.Config
				c.Lookup = resolver.LookupNetIP
				m := network.Boot("10.0.0.1").Listen(c)

				for i, s := range steps {
					time.Sleep(s.after)
					resolver.Store(s.err)
					restarted := network.Boot("10.0.0.2").Listen(mesh.Config{})
					err := m.Connect(t.Context(), "web:4370")
					if s.connects && err != nil || !s.connects && !errors.Is(err, contract.ErrUnresolved) {
						t.Errorf("step %d: Connect returned %v; want a link: %t", i, err, s.connects)
					}
					_ = restarted.Close()
				}
			})
		})
	}
}
