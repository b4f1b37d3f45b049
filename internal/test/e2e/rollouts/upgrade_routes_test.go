//go:build linux

package rollouts_test

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

//nolint:gochecknoglobals // a flag
var quietTime = flag.Duration("quiet", 25*time.Second, "how long the routes stay unused in the middle of an upgrade")

const (
	routedKeys = 20              // enough to reach every owner
	restPause  = 4 * time.Second // after this time without requests, a stream rests
)

// upgradeRestingRoutes pauses an upgrade halfway. Then nodes of both releases freeze, and the routes stay unused. Each
// request must run exactly once, and the quiet sockets must survive.
func (c *cacheCluster) upgradeRestingRoutes(binary string) {
	const upgraded, old = 0, size - 1
	noCheck := func() error { return nil }
	client := func(ctx context.Context) {
		for ; ctx.Err() == nil; async.Sleep(ctx, restPause) {
			c.routeEverywhere()
		}
	}
	c.restartUnderLoad(binary, size/2, client, noCheck)

	var sockets []io.ReadWriteCloser // only the other nodes' streams can rest
	for key := range routedKeys {
		sockets = append(sockets, c.openSocket(upgraded, key), c.openSocket(old, key))
	}
	for _, i := range []int{upgraded, old} {
		c.routeEverywhere()
		time.Sleep(restPause)
		c.routeWhileFrozen(i)
	}
	time.Sleep(*quietTime)
	c.routeEverywhere()
	for _, socket := range sockets {
		fmt.Fprint(socket, "x")
		if _, err := socket.Read(make([]byte, 1)); err != nil {
			c.t.Errorf("a quiet socket has ended: %v", err)
		}
		socket.Close()
	}

	c.restartUnderLoad(binary, size, client, noCheck)
	testutil.Eventually(c.t, patience, c.handledEachRequestOnce)
}

// routeEverywhere sends a request for each key through each node.
func (c *cacheCluster) routeEverywhere() {
	var requests sync.WaitGroup
	defer requests.Wait()
	for i := range size {
		requests.Go(func() {
			for key := 0; key < routedKeys && c.serving[i].Load(); key++ {
				c.requests.Add(1)
				if _, err := c.get(i, fmt.Sprint("/keys/", key, "/log")); err != nil && c.failures.Add(1) <= 10 {
					c.t.Error(err)
				}
			}
		})
	}
}

// routeWhileFrozen freezes a node for so long that its peers give up their resting streams.
func (c *cacheCluster) routeWhileFrozen(i int) {
	var requests sync.WaitGroup
	defer requests.Wait()
	c.nodes[i].Signal(syscall.SIGSTOP)
	requests.Go(c.routeEverywhere)
	time.Sleep(3 * time.Second)
	c.nodes[i].Signal(syscall.SIGCONT)
}

func (c *cacheCluster) openSocket(i, key int) io.ReadWriteCloser {
	url := fmt.Sprintf("http://%s:8080/keys/%d/echo", c.net.Hosts[i].IPv4, key)
	request := testutil.MustGet(http.NewRequestWithContext(c.t.Context(), http.MethodGet, url, nil))
	request.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"echo"}}
	// The transport has no timeout, unlike the client.
	response, err := c.client.Transport.RoundTrip(request) //nolint:bodyclose // the body is the socket
	if err != nil || response.StatusCode != http.StatusSwitchingProtocols {
		c.t.Fatalf("got %v, %v; want 101", response, err)
	}
	return response.Body.(io.ReadWriteCloser)
}

func (c *cacheCluster) handledEachRequestOnce() error {
	var runs int64
	for _, node := range c.all {
		runs += int64(strings.Count(node.Log(), "HANDLED"))
	}
	if runs != c.requests.Load() {
		return fmt.Errorf("the handlers have run %d times for %d requests", runs, c.requests.Load())
	}
	return nil
}
