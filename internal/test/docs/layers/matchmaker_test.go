// These tests keep a leader's state in a keyed map, and check what a deploy and a crash do to it.

package layers_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/layers/singleton"
)

type (
	Player = string
	Game   = int
	Lobby  struct{ Games int }
)

//nolint:gochecknoglobals // a method is declared once, as in a program
var Match = rpc.Method[Player, Game]{Name: "match"}

func (l *Lobby) match(Player) Game {
	time.Sleep(10 * time.Millisecond)
	l.Games++
	return l.Games
}

func startGames(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// A matchmaker returns the singleton's Run.
type matchmaker func(lobbies *keyed.Map[Lobby]) func(context.Context) error

func storeEachChange(lobbies *keyed.Map[Lobby]) func(context.Context) error {
	run := func(ctx context.Context) error {
		stop, err := Match.ServeSingleton(ctx, func(ctx context.Context, p Player) (game Game, err error) {
			err = lobbies.Do(ctx, "main", func(l *Lobby) error { game = l.match(p); return nil })
			return game, err
		})
		if err != nil {
			return err
		}
		defer stop()           // waits for the running calls
		return startGames(ctx) // the singleton's own work, until ctx ends; if it has none, write <-ctx.Done()
	}
	return run
}

// saveAtTheEnd follows the doc comment of ServeSingleton. The lobby lives in Run's loop.
func saveAtTheEnd(lobbies *keyed.Map[Lobby]) func(context.Context) error {
	return func(ctx context.Context) error {
		var lobby Lobby
		if err := lobbies.Do(ctx, "main", func(l *Lobby) error { lobby = *l; return nil }); err != nil {
			return err
		}
		requests := make(chan chan Game)
		stop, err := Match.ServeSingleton(ctx, func(ctx context.Context, _ Player) (Game, error) {
			reply := make(chan Game)
			select {
			case requests <- reply:
				return <-reply, nil
			case <-ctx.Done():
				return 0, ctx.Err()
			}
		})
		if err != nil {
			return err
		}

		for ctx.Err() == nil {
			select {
			case reply := <-requests:
				reply <- lobby.match("")
			case <-ctx.Done():
			}
		}
		stop()
		return lobbies.Do(context.WithoutCancel(ctx), "main", func(l *Lobby) error { *l = lobby; return nil })
	}
}

// startMatchmakers starts four nodes, of which node 0 only calls.
func startMatchmakers(t *testing.T, m matchmaker) *clustertest.Cluster {
	t.Helper()
	c := clustertest.Start(t, 4, clustertest.Options{Setup: func(ctx context.Context, n *clustertest.Node) {
		lobbies := testutil.MustGet(keyed.New(n.Supervisor, "lobbies", keyed.Options[Lobby]{}))
		if n.Index > 0 {
			go func() { _ = singleton.Run(ctx, n.Supervisor, singleton.Job{Name: "matchmaker", Run: m(lobbies)}) }()
		}
	}})
	c.Delay(time.Millisecond)
	return c
}

func play(ctx context.Context, sup *cluster.Supervisor) (Game, error) {
	const player = "ann"
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	game, err := Match.CallSingleton(ctx, sup, "matchmaker", player)
	return game, err
}

func TestMatchmakerKeepsItsStateInRollouts(t *testing.T) {
	for name, m := range map[string]matchmaker{"each change": storeEachChange, "at the end": saveAtTheEnd} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startMatchmakers(t, m)
				var callers sync.WaitGroup
				var games sync.Map
				sup, end := c.Node(0).Supervisor, time.Now().Add(10*time.Second)
				for range 8 {
					callers.Go(func() {
						for time.Now().Before(end) {
							game, err := play(t.Context(), sup)
							if _, repeated := games.LoadOrStore(game, nil); err != nil || repeated {
								t.Errorf("got game %d, %v; want a new one", game, err)
								return
							}
						}
					})
				}

				for i := range 6 {
					time.Sleep(time.Second)
					c.Restart(1 + i%3)
					c.WaitConverged()
				}
				callers.Wait()
			})
		})
	}
}

// matchmakerNode plays the first game, and returns the node that has answered.
func matchmakerNode(t *testing.T, c *clustertest.Cluster) int {
	t.Helper()
	testutil.MustGet(play(t.Context(), c.Node(0).Supervisor))
	for _, n := range c.Running() {
		if n.Mesh().Self() == c.Node(0).Status().Singletons[0].RunsOn[0] {
			return n.Index
		}
	}
	panic("no node runs the singleton")
}

// The stop has no time left for a last Do, which is why the guide says to store each change.
func TestMatchmakerKeepsItsStateInALateStop(t *testing.T) {
	for other := 1; other <= 2; other++ {
		t.Run(fmt.Sprint("silent node ", other), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startMatchmakers(t, storeEachChange)
				holder := matchmakerNode(t, c)
				c.PowerOff(1 + (holder-1+other)%3)
				c.Node(holder).Stop()
				time.Sleep(30 * time.Second)

				if game, err := play(t.Context(), c.Node(0).Supervisor); game != 2 {
					t.Errorf("got game %d, %v; want the second", game, err)
				}
			})
		})
	}
}

func TestMatchmakerContinuesAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startMatchmakers(t, storeEachChange)
		c.Crash(matchmakerNode(t, c))
		time.Sleep(time.Second)

		if game, err := play(t.Context(), c.Node(0).Supervisor); game != 2 {
			t.Errorf("got game %d, %v; want the second", game, err)
		}
	})
}
