//go:build linux

package bench

import (
	"context"
	"errors"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/strategy/static"
)

// BenchmarkFailover is like BenchmarkLeader, but with the default settings of a singleton and a map. It kills or freezes
// the one of three processes that runs the singleton. It reports the time until another has answered a call for the
// singleton, and until another has changed the value of a key that the failed one had. The value must survive.
//
// A frozen process stands for a dead host: its connections stay open, and it sends nothing.
//
// Raft's leader stands for both. It verifies its leadership for the singleton, and commits an entry for the key.
func BenchmarkFailover(b *testing.B) {
	for _, fault := range []struct {
		name   string
		signal syscall.Signal
	}{{"killed", syscall.SIGKILL}, {"frozen", syscall.SIGSTOP}} {
		for _, system := range []string{"mesh", "Raft"} {
			b.Run(fault.name+"/system="+system, func(b *testing.B) {
				var singletons, keys []time.Duration
				for b.Loop() {
					singleton, key := failOver(b, system, fault.signal)
					singletons, keys = append(singletons, singleton), append(keys, key)
				}
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(median(singletons).Seconds(), "singleton-s")
				b.ReportMetric(median(keys).Seconds(), "key-s")
			})
		}
	}
}

// failOver starts three processes, sends a signal to their leader, and returns for how long its work was unavailable.
func failOver(b *testing.B, system string, signal syscall.Signal) (singleton, key time.Duration) {
	b.Helper()
	hosts, err := child.FreeAddrs(3)
	testutil.Must(b, err)
	g := newLeaderGroup(b, system+" leader", hosts)
	g.config.Failover = true
	defer g.stop()
	for i := range hosts {
		g.start(i)
	}

	followed := 1 + len(hosts) // the singleton, and a key of each node
	if system == "Raft" {
		followed = 2
	}
	pids := map[string]int{} // by key
	for len(pids) < followed {
		report := g.next()
		pids[report.Key] = report.PID
	}
	time.Sleep(time.Second + rand.N(2*time.Second)) // until a random moment between two of our heartbeats
	for len(g.reports) > 0 {
		report := g.next()
		pids[report.Key] = report.PID
	}

	victim, failed := pids[""], time.Now()
	testutil.Must(b, g.nodes[g.indexOf(victim)].Signal(signal))
	for singleton == 0 || key == 0 {
		report := g.next()
		if pids[report.Key] != victim || report.PID == victim || report.Time.Before(failed) {
			continue
		}
		if pids[report.Key] = report.PID; report.Key == "" {
			singleton = report.Time.Sub(failed)
		} else {
			key = report.Time.Sub(failed)
		}
	}
	return singleton, key
}

// A leaderGroup is three processes that report who answers their calls.
type leaderGroup struct {
	b       *testing.B
	role    string
	config  leaderConfig
	nodes   members
	reports chan leader
	readers sync.WaitGroup
}

func newLeaderGroup(b *testing.B, role string, hosts []string) *leaderGroup {
	b.Helper()
	config := leaderConfig{Hosts: hosts, Tuned: testing.Short(), Dir: b.TempDir()}
	return &leaderGroup{b: b, role: role, config: config, nodes: make(members, len(hosts)), reports: make(chan leader, 100)}
}

func (g *leaderGroup) start(i int) {
	g.config.Bind = g.config.Hosts[i]
	p := start(g.b, g.role, g.config)
	g.nodes[i] = p
	g.readers.Go(func() {
		for {
			var report leader
			if p.Receive(&report) != nil {
				return
			}
			g.reports <- report
		}
	})
}

func (g *leaderGroup) next() (report leader) {
	select {
	case report = <-g.reports:
	case <-time.After(timeout):
		g.b.Fatalf("no leader has answered within %s", timeout)
	}
	if report.Lost {
		g.b.Fatalf("the key %q has lost a confirmed change", report.Key)
	}
	return report
}

func (g *leaderGroup) indexOf(pid int) int {
	return slices.IndexFunc(g.nodes, func(p *child.Process) bool { return p.PID() == pid })
}

func (g *leaderGroup) stop() {
	g.nodes.kill()
	g.readers.Wait()
}

// A tally is a counter's value, and the process that has incremented it.
type tally struct{ PID, Count int }

// followKeys keeps incrementing one key of each node, until ctx is canceled.
func followKeys(ctx context.Context, sup *cluster.Supervisor, increment rpc.Method[string, tally], nodes int) error {
	if err := sup.WaitMembers(ctx, nodes); err != nil {
		return err
	}
	keys := map[cluster.Node]string{}
	for i := 0; len(keys) < nodes; i++ {
		owner, err := sup.Owner(key(i))
		if err != nil {
			return err
		}
		if keys[owner.Node] == "" {
			keys[owner.Node] = key(i)
		}
	}

	var callers sync.WaitGroup
	for _, name := range keys {
		callers.Go(func() {
			var count int
			followLeader(ctx, name, func() (int, error) {
				got, err := increment.CallOwner(ctx, sup, name, name)
				if err != nil {
					return 0, err
				}
				if got.Count <= count {
					child.Report(leader{Key: name, Lost: true})
				}
				count = got.Count
				return got.PID, nil
			})
		})
	}
	callers.Wait()
	return nil
}

// runMeshFailover is runMeshLeader with a map, and without MinMembers.
func runMeshFailover(ctx context.Context, config leaderConfig) error {
	topologies := []cluster.Topology{{Name: "bench", Strategy: static.Strategy{Hosts: config.Hosts}}}
	sup, err := cluster.New(topologies, transportOf(config.memberConfig))
	if err != nil {
		return err
	}
	counts, err := keyed.New(sup, "counts", keyed.Options[int]{})
	if err != nil {
		return err
	}
	increment := rpc.Method[string, tally]{Name: "increment"}
	err = increment.Serve(sup, func(ctx context.Context, key string) (after tally, err error) {
		err = counts.Do(ctx, key, func(n *int) error { *n++; after = tally{os.Getpid(), *n}; return nil })
		return after, err
	})
	if err := errors.Join(err, sup.Start()); err != nil {
		return err
	}

	var callers sync.WaitGroup
	defer callers.Wait()
	callers.Go(func() {
		if err := followKeys(ctx, sup, increment, len(config.Hosts)); err != nil {
			log.Print(err)
		}
	})
	return errors.Join(leadAndFollow(ctx, sup, 0), inside.Stop(sup))
}
