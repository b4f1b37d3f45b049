//go:build linux

// Package rollouts_test restarts and upgrades whole programs under load, one node after another.
package rollouts_test

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

const (
	repository  = "../../../.."
	balancerLag = 500 * time.Millisecond
	clients     = 4
	size        = 5
	secret      = "LIBCLUSTER_SECRET=the-secret-of-these-tests"
	patience    = time.Minute // limits each wait
)

func TestMain(m *testing.M) {
	testutil.ClearEnv()
	os.Exit(m.Run())
}

func TestCacheInARollingRestart(t *testing.T) {
	t.Parallel()
	binary := buildCache(t, repository)
	startCaches(t, binary).restartCaches(binary, testutil.Repeat(3, 10, 40))
}

func command(t *testing.T, dir, name string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

func buildCache(t *testing.T, source string) (binary string) {
	t.Helper()
	return testutil.Build(t, filepath.Join(source, "examples/cache"), ".")
}

// A cacheCluster runs examples/cache, or a program with the same arguments, on each host. It is also their load
// balancer, and never retries.
type cacheCluster struct {
	t       *testing.T
	net     *hosts.Net
	client  *http.Client
	nodes   [size]*program.Program
	serving [size]atomic.Bool // whether the balancer uses the node
	all     []*program.Program

	requests, failures atomic.Int64
}

// newCacheCluster makes the hosts, and starts nothing.
func newCacheCluster(t *testing.T) *cacheCluster {
	t.Helper()
	c := &cacheCluster{t: t, net: hosts.New(t, size)}
	c.client = &http.Client{
		Timeout:   10 * time.Second,
		Transport: &http.Transport{DialContext: c.net.Hosts[0].Dial, MaxIdleConnsPerHost: clients},
	}
	t.Cleanup(c.client.CloseIdleConnections)
	return c
}

func startCaches(t *testing.T, binary string) *cacheCluster {
	t.Helper()
	c := newCacheCluster(t)
	for i := range size {
		c.start(i, binary)
	}
	return c
}

func (c *cacheCluster) start(i int, binary string) {
	c.t.Helper()
	c.startCommand(i, c.net.Hosts[i].Command(context.Background(), binary, c.net.Addresses()...), "/readyz")
}

// startCommand starts a node, and gives it requests as soon as it answers the probe.
func (c *cacheCluster) startCommand(i int, cmd *exec.Cmd, probe string) {
	c.t.Helper()
	cmd.Env = append(cmd.Environ(), secret, "HTTP_ADDR=:8080")
	c.nodes[i] = program.Start(c.t, c.net.Hosts[i].IPv4.String(), cmd)
	c.all = append(c.all, c.nodes[i])

	testutil.Eventually(c.t, patience, func() error {
		_, err := c.get(i, probe)
		return err
	})
	c.serving[i].Store(true)
}

func (c *cacheCluster) get(i int, path string) (string, error) {
	url := "http://" + c.net.Hosts[i].IPv4.String() + ":8080" + path
	request, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	response, err := c.client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s: %s", url, response.Status, body)
	}
	return string(body), err
}

// agree checks that the nodes are one cluster with the same owners. A value names its owner.
func (c *cacheCluster) agree() error {
	for key := range 20 {
		values := map[string]bool{}
		for i := range size {
			value, err := c.get(i, fmt.Sprint("/cache/", key))
			if err != nil {
				return err
			}
			values[value] = true
		}
		if len(values) > 1 {
			return fmt.Errorf("the nodes disagree: %v", values)
		}
	}
	return nil
}

// load is one client.
func (c *cacheCluster) load(ctx context.Context) {
	pause := time.Second / time.Duration(testutil.Scale(50, 250))
	for ; ctx.Err() == nil; time.Sleep(pause) {
		i, key := rand.IntN(size), fmt.Sprint(rand.IntN(1000))
		if !c.serving[i].Load() {
			continue
		}

		c.requests.Add(1)
		value, err := c.get(i, "/cache/"+key)
		failed := err != nil || !strings.HasPrefix(value, key+",")
		if failed && c.failures.Add(1) <= 10 {
			c.t.Errorf("key %s: got %q, %v", key, value, err)
		}
	}
}

func (c *cacheCluster) restartCaches(binary string, restarts int) {
	c.t.Helper()
	c.restartUnderLoad(binary, restarts, c.load, c.agree)
}

// restartUnderLoad replaces one node after another while clients run. After each restart, it waits until check passes.
func (c *cacheCluster) restartUnderLoad(binary string, restarts int, client func(context.Context), check func() error) {
	c.t.Helper()
	var load sync.WaitGroup
	defer load.Wait()
	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()
	for range clients {
		load.Go(func() { client(ctx) })
	}

	for n := range restarts {
		i := n % size
		removed := make(chan struct{})
		time.AfterFunc(balancerLag, func() { c.serving[i].Store(false); close(removed) })
		c.nodes[i].Stop(syscall.SIGTERM)
		<-removed

		c.start(i, binary)
		testutil.Eventually(c.t, patience, check)
	}

	c.t.Logf("%d of %d requests have failed in %d restarts", c.failures.Load(), c.requests.Load(), restarts)
	for _, node := range c.all {
		if strings.Contains(node.Log(), "can't forward") {
			c.t.Error("a node has failed to forward a request")
		}
	}
}
