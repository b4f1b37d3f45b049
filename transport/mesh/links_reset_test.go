package mesh_test

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A resetConn fails its writes before its reads, as a busy connection to a killed process can.
type resetConn struct {
	net.Conn

	isReset *atomic.Bool
}

func (c resetConn) Write(b []byte) (int, error) {
	if c.isReset.Load() {
		return 0, syscall.ECONNRESET
	}
	return c.Conn.Write(b)
}

func TestCrashThatTheWriterNoticesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := testnet.NewNetwork(t)
		start := func(c mesh.Config, hosts ...string) *cluster.Supervisor {
			sup := testutil.MustGet(cluster.Start([]cluster.Topology{{Name: "web", Strategy: static.Strategy{Hosts: hosts}}},
				cluster.WithMesh(c), cluster.WithBootstrapExpect(1)))
			t.Cleanup(sup.Stop)
			time.Sleep(time.Minute)
			return sup
		}
		victim := network.Boot("10.0.0.1")
		start(victim.Config(mesh.Config{}))

		var isReset atomic.Bool
		c := network.Boot("10.0.0.2").Config(mesh.Config{})
		dial := c.DialContext
		c.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			return resetConn{conn, &isReset}, err
		}
		survivor := start(c, victim.IP())

		network.Block("10.0.0.1", "10.0.0.2", syscall.ECONNREFUSED) // the victim must not connect again
		isReset.Store(true)
		testutil.Must(t, survivor.Mesh().Send(t.Context(), victim.Node(), "subject", nil))
		synctest.Wait()
		victim.Crash()

		time.Sleep(time.Minute)
		if !survivor.InMajority() {
			t.Errorf("the survivor waits for %v", survivor.Status().Missing)
		}
	})
}
