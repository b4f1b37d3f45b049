//go:build linux

package rollouts_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// commitWithoutPlaces is the last one whose nodes announce no places, and whose smaller sides resume after five minutes.
const commitWithoutPlaces = "1edf45845152351fb7ed8eef3a64559e3c6f9ee7"

// TestFailuresBetweenReleases deploys today's release and rolls it back. Halfway through each, nodes fail.
func TestFailuresBetweenReleases(t *testing.T) {
	testutil.SkipUnlessFull(t) // it builds older commits
	t.Parallel()

	const upgraded, old = 1, size - 1 // halfway through the deploy; in the rollback, it's the other way around
	t.Run("cuts and kills", func(t *testing.T) {
		t.Parallel()
		rollWithFailures(t, commitWithoutPlaces, func(c *countingCluster, _ bool) {
			for _, i := range []int{upgraded, old} {
				c.cutOff(i)
				c.kill(i)
			}
		})
	})
	t.Run("beside nodes without backups", func(t *testing.T) {
		t.Parallel()
		rollWithFailures(t, commitWithoutBackups, func(c *countingCluster, isRollback bool) {
			if isRollback {
				c.kill(old)
			} else {
				c.kill(upgraded)
			}
		})
	})
}

// A countingCluster runs testdata/counters.go, and remembers the highest count that each key has acknowledged.
type countingCluster struct {
	*cacheCluster

	binaries [size]string
	counts   [busyKeys]atomic.Int64
}

func rollWithFailures(t *testing.T, commit string, fail func(c *countingCluster, isRollback bool)) {
	t.Helper()
	from, to := buildProgram(t, checkOut(t, commit), "counters"), buildProgram(t, repository, "counters")
	c := &countingCluster{cacheCluster: startCaches(t, from)}
	for i := range size {
		c.binaries[i] = from
	}

	var load sync.WaitGroup
	defer load.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for key := range busyKeys {
		load.Go(func() { c.keepCounting(ctx, key) })
	}

	for _, binary := range []string{to, from} {
		for i := range size {
			c.serving[i].Store(false)
			c.nodes[i].Stop(syscall.SIGTERM)
			c.binaries[i] = binary
			c.start(i, binary)
			if i == size/2 {
				fail(c, binary == from)
			}
		}
	}
	c.awaitAllKeys()
	testutil.Eventually(t, patience, func() error { return c.runsOnce("default") })
}

// keepCounting is the only client of a key. A request that fails may have counted, so counts can be skipped.
func (c *countingCluster) keepCounting(ctx context.Context, key int) {
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		i := rand.IntN(size)
		if !c.serving[i].Load() {
			continue
		}
		if reply, err := c.get(i, fmt.Sprint("/count/", key)); err == nil {
			count := testutil.MustGet(strconv.ParseInt(reply, 10, 64))
			if before := c.counts[key].Swap(count); count <= before {
				c.t.Errorf("key %d lost a write: it counted %d after %d", key, count, before)
			}
		}
	}
}

// awaitAllKeys waits until each key has been counted again, and then until all nodes have a vote and a backup.
func (c *countingCluster) awaitAllKeys() {
	for key := range c.counts {
		before := c.counts[key].Load()
		testutil.Await(c.t, patience, fmt.Sprint("a count of key ", key), func() bool { return c.counts[key].Load() != before })
	}
	time.Sleep(15 * time.Second)
}

// cutOff separates a node from the other nodes, but not from its clients, which connect from the first host.
func (c *countingCluster) cutOff(i int) {
	c.awaitAllKeys()
	c.net.Hosts[i].Shell(c.t, `nft 'table ip cut { chain in { type filter hook input priority 0;
		iif eth0 tcp dport 4370 drop; iif eth0 tcp sport 4370 drop; }; }'`)
	time.Sleep(40 * time.Second)
	c.net.Hosts[i].Shell(c.t, "nft delete table ip cut")
}

func (c *countingCluster) kill(i int) {
	c.awaitAllKeys()
	c.serving[i].Store(false)
	c.nodes[i].Kill()
	fmt.Fprintln(c.nodes[i], c.endOfRuns(i))
	c.awaitAllKeys()
	c.start(i, c.binaries[i])
}

// endOfRuns returns the log line with which a node that was just killed would have ended its singleton, if it ran that.
func (c *countingCluster) endOfRuns(i int) string {
	log := c.nodes[i].Log()
	if strings.Count(log, "JOB default starts") == strings.Count(log, "JOB default ends") {
		return ""
	}
	return fmt.Sprint("JOB default ends ", time.Now().UnixNano())
}
