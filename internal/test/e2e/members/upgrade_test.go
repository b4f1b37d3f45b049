//go:build linux

package members_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// compatibleCommit is the oldest commit whose nodes must work together with today's.
const compatibleCommit = "8b72e52c661382d5710ee8482b2f50c2c8b42d70"

func TestUpgradeUnderLoad(t *testing.T) {
	if !isFull() {
		t.Skip("builds an older commit; set CLUSTER_FULL=1")
	}
	t.Parallel()

	old := t.TempDir()
	command(t, repository, "git", "archive", "--output", filepath.Join(old, "source.tar"), compatibleCommit)
	command(t, old, "tar", "-xf", "source.tar")

	t.Run("a cache", func(t *testing.T) {
		t.Parallel()
		from, to := buildCache(t, old), buildCache(t, repository)
		startCaches(t, from).restartCaches(to, size)
	})
	t.Run("values and a singleton", func(t *testing.T) {
		t.Parallel()
		from, to := buildCounters(t, old), buildCounters(t, repository)
		startCaches(t, from).upgradeCounters(to)
	})
}

// buildCounters builds testdata/counters.go with the library in the directory source.
func buildCounters(t *testing.T, source string) (binary string) {
	t.Helper()
	file, err := filepath.Abs("testdata/counters.go")
	if err != nil {
		t.Fatal(err)
	}
	binary = filepath.Join(t.TempDir(), "counters")
	command(t, source, "go", "build", "-buildvcs=false", "-o", binary, file)
	return binary
}

// upgradeCounters replaces each node. The idle counters move only when their node stops. The busy ones also move to
// each new owner that asks for them. No counter may lose a step, and the singleton must never run twice.
func (c *cacheCluster) upgradeCounters(binary string) {
	const idleKeys = 200
	for key := range idleKeys {
		c.count(key%size, fmt.Sprint("idle", key), 1)
	}
	c.eventually(c.runsOneJob)

	c.restartUnderLoad(binary, size, c.countBusyKeys, c.runsOneJob)

	for key := range idleKeys {
		c.count(key%size, fmt.Sprint("idle", key), 2)
	}
	if c.failures.Load() > 0 {
		c.t.Errorf("%d of %d counts were wrong", c.failures.Load(), c.requests.Load())
	}
}

// countBusyKeys is one client. Nobody else uses its keys, so it knows each answer.
func (c *cacheCluster) countBusyKeys(ctx context.Context) {
	client, counts := rand.Uint64(), make([]int, 25)
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		if i, key := rand.IntN(size), rand.IntN(len(counts)); c.serving[i].Load() {
			counts[key]++
			c.count(i, fmt.Sprint(client, "-", key), counts[key])
		}
	}
}

// count asks a node to increase a counter, and checks the result.
func (c *cacheCluster) count(i int, key string, want int) {
	c.requests.Add(1)
	got, err := c.get(i, "/count/"+key)
	failed := err != nil || got != strconv.Itoa(want)
	if failed && c.failures.Add(1) <= 10 {
		c.t.Errorf("key %s: got %q, %v; want %d", key, got, err, want)
	}
}

// runsOneJob checks that the singleton runs now, and that no two of its runs have ever overlapped.
func (c *cacheCluster) runsOneJob() error {
	var events []string // such as "1700000000000000000 starts"; all hosts share one clock
	line := regexp.MustCompile(`JOB (starts|ends) (\d+)\n`)
	for _, node := range c.all {
		for _, match := range line.FindAllStringSubmatch(node.Log(), -1) {
			events = append(events, match[2]+" "+match[1])
		}
	}
	slices.Sort(events)

	for i, event := range events {
		if strings.HasSuffix(event, "starts") != (i%2 == 0) {
			return fmt.Errorf("the singleton has run twice: %q", events)
		}
	}
	if len(events)%2 == 0 {
		return fmt.Errorf("the singleton doesn't run: %q", events)
	}
	return nil
}
