//go:build linux

package kubernetes_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

const idleRooms, busyRooms = 200, 10

// testRooms plays in examples/rooms through a service while its pods are replaced and scaled.
func testRooms(a *app) {
	a.deploy(roomsImage)
	g := exposeGame(a)
	g.playInIdleRooms(1)
	stop := g.startPlayers()

	began, rollouts := time.Now(), testutil.Repeat(3, 3, 10)
	for range rollouts {
		a.shell("kubectl rollout restart deployment/web; kubectl rollout status deployment/web")
	}
	a.Logf("%d rollouts took %s", rollouts, time.Since(began).Round(time.Second))

	for _, n := range []int{1, 6, 2} {
		a.shell(fmt.Sprint("kubectl scale deployment web --replicas=", n))
		a.awaitPods(n)
	}

	stop()
	g.playInIdleRooms(2)
	a.Logf("%d moves", g.moves.Load())
	a.checkQuiet()
}

// A game is examples/rooms behind a service.
type game struct {
	*app
	url   string
	moves atomic.Int64
}

func exposeGame(a *app) *game {
	a.shell("kubectl expose deployment web --port=80 --target-port=http")
	return awaitGame(a)
}

// awaitGame waits until the service web leads to the pods.
func awaitGame(a *app) *game {
	ip := a.shell("kubectl get service web -o jsonpath={.spec.clusterIP}")
	g := &game{app: a, url: "http://" + ip}
	client := a.client(false)
	testutil.Await(a, scriptWithin, "kube-proxy to serve "+g.url, func() bool { return get(client, g.url+"/readyz", nil) })

	// A probe that came before the rule of kube-proxy has left a conntrack entry without NAT. For two minutes,
	// a move that gets the same source port would match that entry, and fail with "no route to host".
	// The command fails if it deletes nothing, but the last probe has left an entry too.
	a.shell("conntrack --delete --orig-dst " + ip)
	return g
}

// playInIdleRooms makes the given move in each of the rooms that nobody else uses.
func (g *game) playInIdleRooms(number int) {
	client := g.client(false)
	for room := range idleRooms {
		g.play(client, fmt.Sprint("idle", room), number)
	}
}

// startPlayers keeps some rooms busy.
func (g *game) startPlayers() (stop func()) {
	var players []func(context.Context)
	for room := range busyRooms {
		client := g.client(room%2 == 0) // a service moves only new connections, so both kinds can fail
		players = append(players, func(ctx context.Context) {
			for number := 1; ctx.Err() == nil && g.play(client, fmt.Sprint("busy", room), number); number++ {
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
	return g.background(players...)
}

// play makes the given move of a room, and checks that the room remembers all earlier ones.
func (g *game) play(client *http.Client, room string, number int) (ok bool) {
	g.moves.Add(1)
	response, err := client.Post(fmt.Sprintf("%s/rooms/%s/%d", g.url, room, number%2), "", nil)
	if err != nil {
		g.Errorf("%s: move %d in %s: %v", time.Now().Format(time.RFC3339Nano), number, room, err)
		return false
	}
	defer response.Body.Close()

	var after struct{ Moves int }
	body, err := io.ReadAll(response.Body)
	if err != nil || json.Unmarshal(body, &after) != nil || after.Moves != number {
		g.Errorf("%s: move %d in %s: got %s, %s and %v",
			time.Now().Format(time.RFC3339Nano), number, room, response.Status, strings.TrimSpace(string(body)), err)
		return false
	}
	return true
}
