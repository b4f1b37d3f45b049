//go:build linux

package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	swim "github.com/hashicorp/memberlist"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/child"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/memberlist"
)

// seeds is how many nodes each supervisor lists. It learns of the others from its peers.
const seeds = 10

// BenchmarkCluster forms a cluster of supervised nodes, and then measures what an idle
// node costs. All nodes share one process.
func BenchmarkCluster(b *testing.B) {
	for _, name := range []string{"mesh", "memberlist"} {
		b.Run("system="+name, func(b *testing.B) {
			sums := map[string]float64{"ns/op": 0}
			for b.Loop() {
				p := start(b, "cluster", clusterConfig{Transport: name, Nodes: *nodeCount, Idle: *idleTime})
				for unit, value := range receive[map[string]float64](b, p) {
					sums[unit] += value
				}
				p.Kill()
			}

			for unit, sum := range sums {
				b.ReportMetric(sum/float64(b.N), unit)
			}
		})
	}
}

type clusterConfig struct {
	Transport string
	Nodes     int
	Idle      time.Duration
}

// runCluster reports its measurements by unit. The nodes end with the process.
func runCluster(ctx context.Context, config clusterConfig) error {
	memoryBefore := liveMemory()
	began, cpuBefore := time.Now(), cpuTime()
	if err := form(ctx, config); err != nil {
		return err
	}
	formTime, formCPU := time.Since(began), cpuTime()-cpuBefore

	// The nodes are still telling each other about the last links.
	time.Sleep(config.Idle)
	memory := liveMemory() - memoryBefore

	cpuBefore = cpuTime()
	bytesBefore, errBefore := loopbackBytes()
	time.Sleep(config.Idle)
	bytesAfter, errAfter := loopbackBytes()
	if err := errors.Join(errBefore, errAfter); err != nil {
		return err
	}

	nodeSeconds := float64(config.Nodes) * config.Idle.Seconds()
	child.Report(map[string]float64{
		"form-s":        formTime.Seconds(),
		"form-cpu-s":    formCPU.Seconds(),
		"idle-cpu-ms/s": milliseconds(cpuTime()-cpuBefore) / nodeSeconds,
		"idle-kB/s":     (bytesAfter - bytesBefore) / 1000 / nodeSeconds,
		"memory-kB":     memory / 1000 / float64(config.Nodes),
	})
	return nil
}

// form starts the nodes and waits until each is linked with all others.
func form(ctx context.Context, config clusterConfig) error {
	var transports []cluster.Transport
	var hosts []string
	for range config.Nodes {
		t, err := listen(config.Transport)
		if err != nil {
			return err
		}
		transports = append(transports, t)
		hosts = append(hosts, string(t.Self()))
	}

	topologies := []cluster.Topology{{Name: "bench", Strategy: static.Strategy{Hosts: hosts[:min(seeds, len(hosts))]}}}
	var supervisors []*cluster.Supervisor
	for _, t := range transports {
		sup, err := cluster.Start(ctx, topologies, cluster.WithTransport(t))
		if err != nil {
			return err
		}
		supervisors = append(supervisors, sup)
	}

	forming, cancel := context.WithTimeout(ctx, timeout/2)
	defer cancel()
	for _, sup := range supervisors {
		if err := sup.WaitMembers(forming, config.Nodes); err != nil {
			return fmt.Errorf("after %s of CPU time: %w", cpuTime(), err)
		}
	}
	return nil
}

func listen(transport string) (cluster.Transport, error) {
	if transport == "memberlist" {
		return memberlist.Listen(memberlist.Config{
			Secrets:  []string{secret},
			Settings: func(c *swim.Config) { c.BindAddr, c.BindPort = "127.0.0.1", 0 },
		})
	}
	return listenMesh()
}

// liveMemory returns the bytes of reachable objects and of stacks.
func liveMemory() float64 {
	runtime.GC()         // a sync.Pool survives one collection
	debug.FreeOSMemory() // collects again, and leaves no background work for the idle period

	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc + stats.StackInuse)
}

// loopbackBytes returns the traffic of all processes on loopback, including IP headers.
func loopbackBytes() (float64, error) {
	text, err := os.ReadFile("/sys/class/net/lo/statistics/tx_bytes")
	if err != nil {
		return 0, fmt.Errorf("measuring traffic: %w", err)
	}
	return strconv.ParseFloat(strings.TrimSpace(string(text)), 64)
}
