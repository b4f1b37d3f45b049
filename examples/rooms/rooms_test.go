package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/web"
)

const nodes = 4

func startGames(t *testing.T) *clustertest.Cluster {
	t.Helper()
	c := clustertest.Start(t, nodes, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
		handler, err := newGame(n.Supervisor)
		if err != nil {
			t.Fatal(err)
		}
		n.Serve(&http.Server{Handler: handler}, web.Options{Routes: routes()})
	}})
	c.Delay(2 * time.Millisecond)
	return c
}

func post(t *testing.T, client *http.Client, name, player string) (after room, status int) {
	t.Helper()
	response, err := client.Post("http://game/rooms/"+name+"/"+player, "", nil)
	if err != nil {
		t.Error(err)
		return room{}, 0
	}
	defer response.Body.Close()
	json.NewDecoder(response.Body).Decode(&after)
	return after, response.StatusCode
}

// play makes the given move of a room, and checks that the room remembers all earlier ones.
func play(t *testing.T, client *http.Client, name string, number int) {
	t.Helper()
	if after, status := post(t, client, name, fmt.Sprint(number%2)); after.Moves != number {
		t.Errorf("move %d in %s: got the status %d, and %+v", number, name, status, after)
	}
}

func TestRoomsSurviveRestartsAndScaling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startGames(t)
		client := c.Node(0).Client() // node 0 stays
		const idleRooms = 100
		for i := range idleRooms {
			play(t, client, fmt.Sprint("idle ", i), 1)
		}

		var players sync.WaitGroup
		var done atomic.Bool
		for i := range 10 {
			players.Go(func() {
				for number := 1; !done.Load() && !t.Failed(); number++ {
					play(t, client, fmt.Sprint("busy ", i), number)
					time.Sleep(100 * time.Millisecond)
				}
			})
		}

		leave := func(i int) {
			if err := c.Stop(i); err != nil {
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

func TestWrongMovesAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := startGames(t).Node(0).Client()
		play(t, client, "lobby", 1)
		for player, want := range map[string]int{"1": http.StatusConflict, "%ff": http.StatusBadRequest} {
			if _, status := post(t, client, "lobby", player); status != want {
				t.Errorf("%s: got %d, want %d", player, status, want)
			}
		}
		play(t, client, "lobby", 2)
	})
}
