//go:build linux

package bench

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/child"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/redis/go-redis/v9"
)

// Each benchmark in this file uses up its cluster, so it measures once, whatever b.N is. Pass -benchtime 1x.

// scaled makes a number of values small if the benchmarks only have to show that they run.
func scaled(values int) int {
	if testing.Short() {
		return values / 100
	}
	return values
}

// BenchmarkValuesMove measures the CPU time of three nodes while one of them gives all its values to the others.
//
// The alternative is resharding on three servers of Redis Cluster, with TLS and without replicas or persistence. It
// moves 1,000 keys at a time, and hash tags keep the keys in 100 slots, because each slot costs time.
func BenchmarkValuesMove(b *testing.B) {
	values := scaled(100_000)
	move := func(b *testing.B, size int) {
		b.Helper()
		c := startHolders(b, values, size)
		before := cpuOf(b, c.pids)
		c.ask(0, "drain")
		b.ReportMetric(float64((cpuOf(b, c.pids)-before).Microseconds())/float64(values), "cpu-µs")
		b.ReportMetric(c.bytesPerValue, "B/value")
		c.wantArrived(values)
	}

	b.Run("counter/system=mesh", func(b *testing.B) { move(b, 0) })
	b.Run("counter/system=Redis", func(b *testing.B) { reshard(b, values) })
	b.Run("1kB/system=mesh", func(b *testing.B) { move(b, 1000) })
}

// BenchmarkValuesPeak compares a node's memory while its counters leave with its memory before.
func BenchmarkValuesPeak(b *testing.B) {
	values := scaled(100_000)
	c := startHolders(b, values, 0)
	before := c.ask(0, "memory")
	b.ReportMetric(c.ask(0, "peak-in-drain")/before, "peak/before")
	c.wantArrived(values)
}

// BenchmarkValuesStop counts how many of a million counters survive the stop of web.Serve.
func BenchmarkValuesStop(b *testing.B) {
	values := scaled(1_000_000)
	c := startHolders(b, values, 0)
	began := time.Now()
	c.nodes[0].Stop(timeout) // fails if values are lost, which the figure shows
	b.ReportMetric(time.Since(began).Seconds(), "stop-s")
	b.ReportMetric(100*float64(c.arrived())/float64(values), "survive-%")
	if testing.Short() { // so few must survive on any machine
		c.wantArrived(values)
	}
}

// BenchmarkValuesPause measures the slowest call on a node with a million counters: while the node looks for idle
// values, and while a new node learns which keys are in use.
func BenchmarkValuesPause(b *testing.B) {
	c := startHolders(b, scaled(1_000_000), 0)
	c.ask(0, "start-probe")
	if !testing.Short() {
		time.Sleep(10500 * time.Millisecond) // a map sweeps every 10 seconds
	}
	b.ReportMetric(c.ask(0, "slowest-probe"), "sweep-ms")

	c.add()
	receive[bool](b, c.nodes[3])
	c.ask(3, "fill?values=1") // needs the lists of the other nodes
	b.ReportMetric(c.ask(0, "slowest-probe"), "join-ms")
}

// BenchmarkValuesDo measures Do for values that are already on the calling node.
func BenchmarkValuesDo(b *testing.B) {
	b.ReportMetric(startHolders(b, counterKeys, 0).ask(0, fmt.Sprint("do?values=", scaled(2_000_000))), "do-ns")
}

// BenchmarkValuesNew measures the time and the memory for each of a million new counters on their owner.
func BenchmarkValuesNew(b *testing.B) {
	c := startHolders(b, scaled(1_000_000), 0)
	b.ReportMetric(c.nanosecondsPerValue, "new-ns")
	b.ReportMetric(c.bytesPerValue, "B/value")
}

// holders are processes that run serveHolder.
type holders struct {
	b          *testing.B
	mesh, http []string // the addresses of up to four nodes
	size       int
	nodes      []*child.Process
	pids       []int

	bytesPerValue, nanosecondsPerValue float64 // what the first node's values cost when they were created
}

// startHolders starts three nodes, and gives the first one values of a size. Size zero means counters.
func startHolders(b *testing.B, values, size int) *holders {
	b.Helper()
	b.ReportMetric(0, "ns/op")
	addrs, err := child.FreeAddrs(8)
	testutil.Must(b, err)
	c := &holders{b: b, mesh: addrs[:4], http: addrs[4:], size: size}
	for range 3 {
		c.add()
	}
	for _, p := range c.nodes {
		receive[bool](b, p)
	}

	empty := c.ask(0, "memory")
	c.nanosecondsPerValue = c.ask(0, fmt.Sprint("fill?values=", values))
	c.bytesPerValue = (c.ask(0, "memory") - empty) / float64(values)
	return c
}

func (c *holders) add() {
	i := len(c.nodes)
	p := start(c.b, "holder", holderConfig{Bind: c.mesh[i], HTTP: c.http[i], Hosts: c.mesh[:max(3, i+1)], Size: c.size})
	c.nodes, c.pids = append(c.nodes, p), append(c.pids, p.PID())
}

// ask runs a command of holder.run on a node.
func (c *holders) ask(node int, command string) (result float64) {
	c.b.Helper()
	response, err := (&http.Client{Timeout: timeout}).Post("http://"+c.http[node]+"/"+command, "", nil)
	testutil.Must(c.b, err)
	defer response.Body.Close()
	if _, err := fmt.Fscan(response.Body, &result); err != nil {
		c.b.Fatalf("%s on node %d: %v", command, node, err)
	}
	return result
}

func (c *holders) arrived() int { return int(c.ask(1, "held") + c.ask(2, "held")) }

func (c *holders) wantArrived(values int) {
	c.b.Helper()
	if n := c.arrived(); n != values {
		c.b.Fatalf("%d of %d values have arrived", n, values)
	}
}

// reshard moves the lowest slots of one Redis server to two others. They have all its values, in groups that share a
// hash tag. The CPU time of redis-cli is reported separately.
func reshard(b *testing.B, values int) {
	b.Helper()
	const slots, groupSize = 100, 1000
	ctx := b.Context()
	servers, pids := startRedisCluster(b)
	first := servers[0].Options().Addr
	testutil.Must(b, fillRedis(ctx, servers[0], values, slots, groupSize))

	var cli time.Duration
	before := cpuOf(b, pids)
	for i, half := range []int{slots / 2, slots - slots/2} {
		cli += redisCLI(b, []string{
			"reshard", first, "--cluster-pipeline", "1000", "--cluster-slots", strconv.Itoa(half),
			"--cluster-from", servers[0].ClusterMyID(ctx).Val(), "--cluster-to", servers[1+i].ClusterMyID(ctx).Val(),
		})
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64((cpuOf(b, pids)-before).Microseconds())/float64(values), "cpu-µs")
	b.ReportMetric(float64(cli.Microseconds())/float64(values), "cli-cpu-µs")

	if n := servers[1].DBSize(ctx).Val() + servers[2].DBSize(ctx).Val(); int(n) != values {
		b.Fatalf("%d of %d values have arrived", n, values)
	}
}

func startRedisCluster(b *testing.B) (servers []*redis.Client, pids []int) {
	b.Helper()
	addrs, err := child.FreeAddrs(6)
	testutil.Must(b, err)
	pemFile := writeCertificate(b)
	for i, addr := range addrs[:3] {
		_, busPort, _ := strings.Cut(addrs[3+i], ":")
		// By default, the emptied server would become a replica, and copy values back.
		pids = append(pids, startRedis(b, addr, pemFile, "--tls-cluster", "yes", "--tls-ca-cert-file", pemFile,
			"--cluster-enabled", "yes", "--cluster-port", busPort, "--cluster-allow-replica-migration", "no"))
		server := redis.NewClient(&redis.Options{Addr: addr, TLSConfig: clientTLS()})
		b.Cleanup(func() { server.Close() })
		servers = append(servers, server)
	}
	redisCLI(b, append([]string{"create"}, addrs[:3]...))

	ctx, cancel := context.WithTimeout(b.Context(), timeout)
	defer cancel()
	for _, server := range servers {
		for !strings.Contains(server.ClusterInfo(ctx).Val(), "cluster_state:ok") {
			testutil.Must(b, ctx.Err())
			time.Sleep(50 * time.Millisecond)
		}
	}
	return servers, pids
}

// fillRedis makes counters in the lowest slots.
func fillRedis(ctx context.Context, server *redis.Client, values, slots, groupSize int) error {
	counters := server.Pipeline()
	for first := 0; counters.Len() < values; first += 1000 {
		lookups, slotOf := server.Pipeline(), map[int]*redis.IntCmd{}
		for tag := first; tag < first+1000; tag++ {
			slotOf[tag] = lookups.ClusterKeySlot(ctx, strconv.Itoa(tag))
		}
		if _, err := lookups.Exec(ctx); err != nil {
			return err
		}

		for tag, slot := range slotOf {
			if int(slot.Val()) >= slots {
				continue
			}
			for i := range min(groupSize, values-counters.Len()) {
				counters.Incr(ctx, fmt.Sprintf("{%d}-%d", tag, i))
			}
		}
	}
	_, err := counters.Exec(ctx)
	return err
}

// redisCLI runs a command of redis-cli --cluster, and returns its CPU time.
func redisCLI(b *testing.B, args []string) time.Duration {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "redis-cli", "--tls", "--insecure", "--cluster-yes", "--cluster")
	cmd.Args = append(cmd.Args, args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		b.Fatalf("%s: %v\n%s", cmd, err, out[max(0, len(out)-1000):])
	}
	return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
}
