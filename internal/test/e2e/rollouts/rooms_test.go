//go:build linux

package rollouts_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// A roomsCluster runs examples/rooms on each host, and is its load balancer. It never retries.
type roomsCluster struct {
	*cacheCluster

	binary string
	moves  atomic.Int64
}

func (c *roomsCluster) start(i int) {
	c.t.Helper()
	cmd := c.net.Hosts[i].Command(context.Background(), c.binary, "-delay", (2 * balancerLag).String())
	cmd.Env = append(os.Environ(), "LIBCLUSTER_TOPOLOGY=static://"+strings.Join(c.net.Addresses(), ","))
	c.startCommand(i, cmd, "/readyz")
}

// anyNode returns the URL of a node that's serving.
func (c *roomsCluster) anyNode() string {
	for {
		if i := rand.IntN(size); c.serving[i].Load() {
			return fmt.Sprintf("http://%s:8080", c.net.Hosts[i].IPv4)
		}
	}
}

// visitLobby checks that the lobby lists rooms. It may leave out those that are moving.
func (c *roomsCluster) visitLobby() {
	response, err := c.client.Get(c.anyNode() + "/lobby")
	if err != nil {
		c.t.Errorf("the lobby: %v", err)
		return
	}
	defer response.Body.Close()

	var names []string
	if err := json.NewDecoder(response.Body).Decode(&names); err != nil || len(names) == 0 {
		c.t.Errorf("the lobby: %s, with %d rooms (%v)", response.Status, len(names), err)
	}
}

// play makes the given move of a room through any node, and checks that the room remembers all earlier ones.
func (c *roomsCluster) play(room string, number int) {
	c.moves.Add(1)
	response, err := c.client.Post(fmt.Sprintf("%s/rooms/%s/%d", c.anyNode(), room, number%2), "", nil)
	if err != nil {
		c.t.Errorf("move %d in %s: %v", number, room, err)
		return
	}
	defer response.Body.Close()

	var after struct{ Moves int }
	if err := json.NewDecoder(response.Body).Decode(&after); err != nil || after.Moves != number {
		c.t.Errorf("move %d in %s: %s, with %d moves", number, room, response.Status, after.Moves)
	}
}

func TestRoomsInARollingRestart(t *testing.T) {
	t.Parallel()
	c := &roomsCluster{cacheCluster: newCacheCluster(t), binary: testutil.Build(t, repository, "./examples/rooms")}
	for i := range size {
		c.start(i)
	}

	const idleRooms, busyRooms = 200, 20
	for room := range idleRooms {
		c.play(fmt.Sprint("idle", room), 1)
	}

	var players sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer players.Wait()
	defer cancel()
	for room := range busyRooms {
		players.Go(func() {
			for number := 1; ctx.Err() == nil && !t.Failed(); number++ {
				c.play(fmt.Sprint("busy", room), number)
				time.Sleep(100 * time.Millisecond)
			}
		})
	}

	players.Go(func() {
		for ; ctx.Err() == nil && !t.Failed(); time.Sleep(100 * time.Millisecond) {
			c.visitLobby()
		}
	})

	restarts := testutil.Repeat(3, 10, 40)
	for n := range restarts {
		i := n % size
		c.serving[i].Store(false)
		c.nodes[i].Stop(syscall.SIGTERM)
		c.start(i)
	}

	for room := range idleRooms {
		c.play(fmt.Sprint("idle", room), 2)
	}
	t.Logf("%d moves in %d restarts", c.moves.Load(), restarts)
}
