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

	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/redis/go-redis/v9"
)

// BenchmarkValuesMove measures the CPU time of three nodes while one of them gives all its values to the others.
//
// The alternative is resharding on three servers of Redis Cluster, with TLS and without replicas or persistence. It
// moves 1,000 keys at a time, and hash tags keep the keys in 100 slots, because each slot costs time.
//
// It uses up its cluster, so it measures once, whatever b.N is. Pass -benchtime 1x.
func BenchmarkValuesMove(b *testing.B) {
	values := 100_000
	if testing.Short() {
		values = 1000
	}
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

// holders are processes that run serveHolder.
type holders struct {
	b    *testing.B
	http []string // the address of each node
	pids []int

	bytesPerValue float64 // what the first node's values took when they were created
}

// startHolders starts three nodes, and gives the first one values of a size. Size zero means counters.
func startHolders(b *testing.B, values, size int) *holders {
	b.Helper()
	b.ReportMetric(0, "ns/op")
	addrs, err := child.FreeAddrs(6)
	testutil.Must(b, err)
	c, hosts := &holders{b: b, http: addrs[3:]}, addrs[:3]
	var nodes []*child.Process
	for i, bind := range hosts {
		p := start(b, "holder", holderConfig{Bind: bind, HTTP: c.http[i], Hosts: hosts, Size: size})
		nodes, c.pids = append(nodes, p), append(c.pids, p.PID())
	}
	for _, p := range nodes {
		receive[bool](b, p)
	}

	empty := c.ask(0, "memory")
	c.ask(0, fmt.Sprint("fill?values=", values))
	c.bytesPerValue = (c.ask(0, "memory") - empty) / float64(values)
	return c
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

func (c *holders) wantArrived(values int) {
	c.b.Helper()
	if n := int(c.ask(1, "held") + c.ask(2, "held")); n != values {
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
