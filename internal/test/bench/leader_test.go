//go:build linux

package bench

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/strategy/static"
)

// BenchmarkLeader kills the leader of three processes, and reports the time until another leader has answered a call.
// In one case, the killed process starts again at its address a second later. Both systems have their default timers,
// need two of the three processes, and use TLS. Each process keeps calling.
//
// Our calls go to a singleton, on whichever node runs it. Raft's are cheaper: a call only verifies that its own process
// is the leader, so nothing is forwarded or logged. Raft's store doesn't wait for the disk.
func BenchmarkLeader(b *testing.B) {
	for _, fault := range []string{"restarted", "killed"} {
		for _, system := range []string{"mesh", "Raft"} {
			b.Run(fault+"/system="+system, func(b *testing.B) {
				var outages []time.Duration
				for b.Loop() {
					outages = append(outages, killLeader(b, system+" leader", fault == "restarted"))
				}
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(median(outages).Seconds(), "outage-s")
			})
		}
	}
}

const (
	callInterval = 10 * time.Millisecond
	restartDelay = time.Second
)

type leaderConfig struct {
	memberConfig

	Dir      string // for Raft's store
	Failover bool   // whether the process is for BenchmarkFailover
}

// A leader is what a process reports when a call has been answered by another process than the call before.
type leader struct {
	Key  string // empty for the singleton
	PID  int
	Time time.Time
	Lost bool // the key's value has gone back; PID and Time are zero then
}

// killLeader starts three processes, kills their leader, and returns for how long no call has succeeded.
func killLeader(b *testing.B, role string, restart bool) time.Duration {
	b.Helper()
	hosts, err := child.FreeAddrs(3)
	testutil.Must(b, err)
	g := newLeaderGroup(b, role, hosts)
	defer g.stop()
	for i := range hosts {
		g.start(i)
	}
	old := g.next()
	time.Sleep(time.Second + rand.N(2*time.Second)) // until a random moment between two of our heartbeats
	for len(g.reports) > 0 {
		old = g.next()
	}

	i := g.indexOf(old.PID)
	killed := time.Now()
	g.nodes[i].Kill()
	if restart {
		time.Sleep(time.Until(killed.Add(restartDelay)))
		g.start(i)
	}
	for {
		if successor := g.next(); successor.PID != old.PID {
			return successor.Time.Sub(killed)
		}
	}
}

// followLeader keeps making a call that returns the leader's process ID, and reports each change.
func followLeader(ctx context.Context, key string, call func() (pid int, err error)) {
	for last := 0; ctx.Err() == nil; async.Sleep(ctx, callInterval) {
		if pid, err := call(); err == nil && pid != last {
			child.Report(leader{Key: key, PID: pid, Time: time.Now()})
			last = pid
		}
	}
}

func runMeshLeader(ctx context.Context, config leaderConfig) error {
	if config.Failover {
		return runMeshFailover(ctx, config)
	}
	topologies := []cluster.Topology{{Name: "bench", Strategy: static.Strategy{Hosts: config.Hosts}}}
	sup, err := cluster.Start(topologies, transportOf(config.memberConfig))
	if err != nil {
		return err
	}
	return errors.Join(leadAndFollow(ctx, sup, 2), inside.Stop(sup))
}

// leadAndFollow makes a node a candidate for a singleton, and keeps calling that, until ctx is canceled.
func leadAndFollow(ctx context.Context, sup *cluster.Supervisor, minMembers int) error {
	who := rpc.Method[struct{}, int]{Name: "who"}
	lead := func(ctx context.Context) error {
		stop, err := who.ServeSingleton(ctx, func(context.Context, struct{}) (int, error) { return os.Getpid(), nil })
		if err != nil {
			return err
		}
		defer stop()
		<-ctx.Done()
		return nil
	}

	ctx, cancel := context.WithCancel(ctx)
	var caller sync.WaitGroup
	defer caller.Wait()
	defer cancel()
	caller.Go(func() {
		followLeader(ctx, "", func() (int, error) { return who.CallSingleton(ctx, sup, "leader", struct{}{}) })
	})
	return singleton.Run(ctx, sup, singleton.Job{Name: "leader", MinMembers: minMembers, Run: lead})
}

func runRaftLeader(ctx context.Context, config leaderConfig) error {
	path := filepath.Join(config.Dir, config.Bind)
	store, err := raftboltdb.New(raftboltdb.Options{Path: path, NoSync: true})
	if err != nil {
		return err
	}
	listener, err := tls.Listen("tcp", config.Bind, serverTLS())
	if err != nil {
		return err
	}

	// The pool and the timeout are those of Consul.
	transport := raft.NewNetworkTransport(tlsLayer{listener}, 3, 10*time.Second, io.Discard)
	settings := raft.DefaultConfig()
	settings.LocalID, settings.LogOutput = raft.ServerID(config.Bind), io.Discard
	server, err := raft.NewRaft(settings, new(raft.MockFSM), store, store, raft.NewInmemSnapshotStore(), transport)
	if err != nil {
		return err
	}

	var voters raft.Configuration
	for _, host := range config.Hosts {
		voters.Servers = append(voters.Servers, raft.Server{ID: raft.ServerID(host), Address: raft.ServerAddress(host)})
	}
	// A process that has restarted can't bootstrap, because its store already has the voters.
	if err := server.BootstrapCluster(voters).Error(); err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return err
	}

	var writer sync.WaitGroup
	if config.Failover {
		writer.Go(func() {
			followLeader(ctx, "key", func() (int, error) { return os.Getpid(), server.Apply([]byte("1"), 0).Error() })
		})
	}
	followLeader(ctx, "", func() (int, error) { return os.Getpid(), server.VerifyLeader().Error() })
	writer.Wait()
	return errors.Join(server.Shutdown().Error(), store.Close())
}

// A tlsLayer is a [raft.StreamLayer].
type tlsLayer struct{ net.Listener }

func (tlsLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return tls.DialWithDialer(&net.Dialer{Timeout: timeout}, "tcp", string(address), clientTLS())
}
