package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
)

const nodes = 4

// startGames starts a cluster in memory. The array has the latest game of each node.
func startGames(t *testing.T) (*clustertest.Cluster, *[nodes]atomic.Pointer[game]) {
	t.Helper()
	games := new([nodes]atomic.Pointer[game])
	c := clustertest.Start(t, nodes, clustertest.Options{Setup: func(ctx context.Context, n *clustertest.Node) {
		g, err := newGame(n.Supervisor)
		if err != nil {
			t.Fatal(err)
		}
		games[n.Index].Store(g)
		go g.rooms.run(ctx)
	}})
	c.Delay(2 * time.Millisecond)
	return c, games
}

// play makes the given move of a room, and checks that the room remembers all earlier ones.
func play(t *testing.T, g *game, name string, number int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	after, err := callOwner(ctx, g.sup, g.play, name, move{name, fmt.Sprint(number % 2)})
	if err != nil || after.Moves != number {
		t.Errorf("move %d in %s: got %+v and %v", number, name, after, err)
	}
}

func TestRoomsSurviveRestartsAndScaling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, games := startGames(t)
		client := games[0].Load() // node 0 stays
		const idleRooms = 500
		for i := range idleRooms {
			play(t, client, fmt.Sprint("idle ", i), 1)
		}

		var players sync.WaitGroup
		var done atomic.Bool
		for i := range 10 {
			players.Go(func() {
				for number := 1; !done.Load() && !t.Failed(); number++ {
					play(t, client, fmt.Sprint("busy ", i), number)
					time.Sleep(20 * time.Millisecond)
				}
			})
		}

		leave := func(i int) {
			if err := errors.Join(c.Node(i).Drain(t.Context()), games[i].Load().rooms.waitEmpty(t.Context()), c.Stop(i)); err != nil {
				t.Error(err)
			}
		}
		for round := range 12 {
			leave(1 + round%3)
			c.Restart(1 + round%3)
			time.Sleep(time.Duration(round) * 15 * time.Millisecond) // so that some restarts overlap
		}

		var together sync.WaitGroup
		for i := 1; i < nodes; i++ {
			together.Go(func() { leave(i) })
		}
		together.Wait()
		for i := 1; i < nodes; i++ {
			c.Restart(i)
		}
		c.WaitConverged()

		done.Store(true)
		players.Wait()
		for i := range idleRooms {
			play(t, client, fmt.Sprint("idle ", i), 2)
		}
	})
}

func TestANewRoomCostsOneRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, games := startGames(t)
		time.Sleep(time.Second)
		requests := func() (n int64) {
			for _, node := range c.Running() {
				n += node.Status().Traffic.RequestsSent
			}
			return n
		}

		before := requests()
		for i := range 100 {
			play(t, games[0].Load(), fmt.Sprint(i), 1)
		}
		if n := requests() - before; n > 100 {
			t.Errorf("100 new rooms cost %d requests", n)
		}

		g := games[1].Load()
		if _, err := callOwner(t.Context(), g.sup, g.play, "7", move{"7", "1"}); !errors.Is(err, errNotYourTurn) {
			t.Errorf("a second move of the same player: %v", err)
		}
	})
}

// Together, the rooms don't fit into one reply. Their successor isn't ready yet when their owner drains.
func TestLargeRoomsWaitForTheirSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, games := startGames(t)
		for i := 1; i < nodes; i++ {
			c.Node(i).SetReady(false)
		}
		time.Sleep(time.Second)

		const rooms = 20
		first := games[0].Load()
		for i := range rooms {
			if _, err := callOwner(t.Context(), first.sup, first.play, fmt.Sprint(i), move{fmt.Sprint(i), strings.Repeat("x", 1<<20)}); err != nil {
				t.Fatal(err)
			}
		}

		time.AfterFunc(time.Second, func() { c.Node(1).SetReady(true) })
		if err := errors.Join(c.Node(0).Drain(t.Context()), first.rooms.waitEmpty(t.Context()), c.Stop(0)); err != nil {
			t.Fatal(err)
		}
		for i := range rooms {
			play(t, games[1].Load(), fmt.Sprint(i), 2)
		}
	})
}

func TestInvalidUTF8IsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, games := startGames(t)
		for path, want := range map[string]int{"/rooms/a/b": http.StatusOK, "/rooms/%ff/b": http.StatusBadRequest} {
			w := httptest.NewRecorder()
			games[0].Load().handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, nil))
			if w.Code != want {
				t.Errorf("%s: got %d, want %d", path, w.Code, want)
			}
		}
	})
}
