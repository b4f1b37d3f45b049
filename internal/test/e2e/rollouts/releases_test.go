//go:build linux

package rollouts_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// A releaseCluster runs testdata/releases.go.
type releaseCluster struct {
	*cacheCluster

	first string        // the executable of the first release
	busy  chan *visited // the keys that no client is using right now
}

type visited struct {
	key    string
	visits int
}

const idleKeys, busyKeys = 200, 40

// startReleases starts the first release, and visits each key once.
func startReleases(t *testing.T) *releaseCluster {
	t.Helper()
	first := buildProgram(t, repository, "releases")
	c := &releaseCluster{cacheCluster: startCaches(t, first), first: first, busy: make(chan *visited, busyKeys)}
	for key := range idleKeys {
		c.count(key%size, fmt.Sprint("idle", key), 1)
	}
	for key := range busyKeys {
		c.count(key%size, fmt.Sprint("busy", key), 1)
		c.busy <- &visited{fmt.Sprint("busy", key), 1}
	}
	return c
}

// release returns the executable of another release.
func (c *releaseCluster) release(name string) string {
	path := filepath.Join(filepath.Dir(c.first), name)
	testutil.Must(c.t, os.Symlink(c.first, path))
	return path
}

// client returns a client that visits the busy keys under the given paths, and checks each count.
func (c *releaseCluster) client(mayBeUnavailable bool, paths ...string) func(context.Context) {
	return func(ctx context.Context) {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			i := rand.IntN(size)
			if !c.serving[i].Load() {
				continue
			}

			v := <-c.busy
			c.requests.Add(1)
			switch got, err := c.get(i, paths[rand.IntN(len(paths))]+v.key); {
			case got == strconv.Itoa(v.visits+1):
				v.visits++
			case got == "unavailable" && mayBeUnavailable:
			case c.failures.Add(1) <= 10:
				c.t.Errorf("key %s: got %q, %v; want %d", v.key, got, err, v.visits+1)
			}
			c.busy <- v
		}
	}
}

func (c *releaseCluster) deploy(binary string, client func(context.Context)) {
	c.restartUnderLoad(binary, size, client, func() error { return nil })
}

func (c *releaseCluster) wantAllValues() {
	for key := range idleKeys {
		c.count(key%size, fmt.Sprint("idle", key), 2)
	}
	for key := range busyKeys {
		v := <-c.busy
		c.count(key%size, v.key, v.visits+1)
	}
}

// unavailableCalls returns the sum of the counter behind the metric cluster_values_unavailable_total.
func (c *releaseCluster) unavailableCalls() (sum float64) {
	for i := range size {
		sum += testutil.MustGet(strconv.ParseFloat(testutil.MustGet(c.get(i, "/unavailable")), 64))
	}
	return sum
}

// The hour after which the key "new" starts over passes in virtual time, in the tests of package keyed.
func TestRollbackOfAChangedTypeUnderLoad(t *testing.T) {
	t.Parallel()
	c := startReleases(t)
	client := c.client(true, "/count/")
	c.deploy(c.release("retyped"), client)
	c.count(0, "new", 1)

	const rule = `(?s)alert: ClusterRequestsFail.*?rate\(cluster_values_unavailable_total\S* > ([\d.]+)`
	threshold := testutil.MustGet(strconv.ParseFloat(testutil.Find(t, "metrics/alerts.yml", rule), 64))
	before, began := c.unavailableCalls(), time.Now()
	client(testutil.Within(t, 2*time.Second))
	if rate := (c.unavailableCalls() - before) / time.Since(began).Seconds(); rate <= threshold {
		t.Errorf("%.1f calls per second count as unavailable; the alert needs more than %g", rate, threshold)
	}
	c.nodes[0].Await(time.Now().Add(patience), "ERROR can't decode a value")

	c.deploy(c.first, client)
	c.wantAllValues()
	if got, err := c.get(0, "/count/new"); got != "unavailable" {
		t.Errorf("got %q, %v; want the bad release's value kept for now", got, err)
	}
}

func TestReleaseThatChangesItsOnlyPatternFailsNoRequest(t *testing.T) {
	t.Parallel()
	c := startReleases(t)
	c.deploy(c.release("rerouted"), c.client(false, "/count/", "/visits/"))
	c.wantAllValues()
}

func TestAnotherProgramGetsNoRequests(t *testing.T) {
	t.Parallel()
	c := startReleases(t)
	c.nodes[1].Stop(syscall.SIGTERM)
	c.start(1, c.release("internal"))

	testutil.Await(t, patience, "a request for a key of the other program is refused", func() bool {
		_, err := c.get(0, fmt.Sprint("/count/", rand.Uint64()))
		return err != nil && strings.Contains(err.Error(), ": 503 ")
	})
	c.nodes[0].Await(time.Now().Add(patience), "the owner runs another program")
	if strings.Contains(c.nodes[1].Log(), "INTERNAL HANDLER") {
		t.Error("a public request has reached the other program")
	}
}
