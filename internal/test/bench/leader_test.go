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
	"slices"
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

	Dir string // for Raft's store
}

// A leader is what a process reports when a call has been answered by another process than the call before.
type leader struct {
	PID  int
	Time time.Time
}

// killLeader starts three processes, kills their leader, and returns for how long no call has succeeded.
func killLeader(b *testing.B, role string, restart bool) time.Duration {
	b.Helper()
	hosts, err := child.FreeAddrs(3)
	testutil.Must(b, err)
	dir, nodes, reports := b.TempDir(), make(members, len(hosts)), make(chan leader, 100)

	var readers sync.WaitGroup
	defer readers.Wait()
	defer nodes.kill()
	startAt := func(i int) {
		p := start(b, role, leaderConfig{memberConfig{Bind: hosts[i], Hosts: hosts, Tuned: testing.Short()}, dir})
		nodes[i] = p
		readers.Go(func() {
			for report := (leader{}); p.Receive(&report) == nil; {
				reports <- report
			}
		})
	}
	next := func() (report leader) {
		select {
		case report = <-reports:
		case <-time.After(timeout):
			b.Fatalf("no leader has answered within %s", timeout)
		}
		return report
	}

	for i := range nodes {
		startAt(i)
	}
	old := next()
	time.Sleep(time.Second + rand.N(2*time.Second)) // until a random moment between two of our heartbeats
	for len(reports) > 0 {
		old = next()
	}

	i := slices.IndexFunc(nodes, func(p *child.Process) bool { return p.PID() == old.PID })
	killed := time.Now()
	nodes[i].Kill()
	if restart {
		time.Sleep(time.Until(killed.Add(restartDelay)))
		startAt(i)
	}
	for {
		if successor := next(); successor.PID != old.PID {
			return successor.Time.Sub(killed)
		}
	}
}

// followLeader keeps making a call that returns the leader's process ID, and reports each change.
func followLeader(ctx context.Context, call func() (pid int, err error)) {
	for last := 0; ctx.Err() == nil; async.Sleep(ctx, callInterval) {
		if pid, err := call(); err == nil && pid != last {
			child.Report(leader{pid, time.Now()})
			last = pid
		}
	}
}

func runMeshLeader(ctx context.Context, config leaderConfig) error {
	topologies := []cluster.Topology{{Name: "bench", Strategy: static.Strategy{Hosts: config.Hosts}}}
	sup, err := cluster.Start(topologies, transportOf(config.memberConfig))
	if err != nil {
		return err
	}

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

	var caller sync.WaitGroup
	caller.Go(func() {
		followLeader(ctx, func() (int, error) { return who.CallSingleton(ctx, sup, "leader", struct{}{}) })
	})
	err = singleton.Run(ctx, sup, singleton.Job{Name: "leader", MinMembers: 2, Run: lead})
	err = errors.Join(err, inside.Stop(sup))
	caller.Wait()
	return err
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

	followLeader(ctx, func() (int, error) { return os.Getpid(), server.VerifyLeader().Error() })
	return errors.Join(server.Shutdown().Error(), store.Close())
}

// A tlsLayer is a [raft.StreamLayer].
type tlsLayer struct{ net.Listener }

func (tlsLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return tls.DialWithDialer(&net.Dialer{Timeout: timeout}, "tcp", string(address), clientTLS())
}
