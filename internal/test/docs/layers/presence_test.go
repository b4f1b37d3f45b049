// These tests follow layers/docs/presence.md and layers/docs/realtime.md. The WebSocket handler is tested in
// internal/test/e2e/websockets.

package layers_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/presence"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestTrackAndWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sup := clustertest.Start(t, 1, clustertest.Options{}).Node(0).Supervisor
		type Status struct{ Typing bool }

		online, err := presence.New[Status](sup, "chat", presence.Options{Linger: 5 * time.Second})
		testutil.Must(t, err)

		ctx, users := testutil.Within(t, time.Second), map[string]bool{}
		send := func(user string, isOnline bool) { users[user] = isOnline }
		stay := func() error {
			me, err := online.Track("lobby", "ada", Status{})
			if err != nil {
				return err
			}
			defer me.Untrack()

			for changed := range online.Watch(ctx, "lobby") {
				for user, entries := range changed {
					send(user, len(entries) > 0) // a user with no entries has left
				}
			}
			return nil
		}
		if testutil.Must(t, stay()); !users["ada"] {
			t.Errorf("got %v", users)
		}

		lingering := online.Count("lobby")
		if time.Sleep(6 * time.Second); lingering != 1 || online.Count("lobby") != 0 {
			t.Errorf("%d users are listed after Untrack, and %d after Linger; want 1 and 0", lingering, online.Count("lobby"))
		}
	})
}

func TestEventsPassThroughAChannel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 2, clustertest.Options{})
		sup, user := c.Node(0).Supervisor, "ada"
		events := make(chan string)
		pass := func(ctx context.Context, event string) {
			select {
			case events <- event:
			case <-ctx.Done(): // the handler unsubscribed
			}
		}
		unsubscribe, err := sup.Mesh().Subscribe("user/"+user, mesh.Subscriber{
			Message: func(ctx context.Context, m mesh.Message) { pass(ctx, string(m.Data)) },
			Gap:     func(ctx context.Context, _ cluster.Node) { pass(ctx, "reload") },
		})
		testutil.Must(t, err)
		defer unsubscribe()

		time.Sleep(time.Second)
		testutil.Must(t, c.Node(1).Mesh().Publish(t.Context(), "user/ada", []byte("hello")))
		first := <-events
		c.Crash(1)
		if second := <-events; first != "hello" || second != "reload" {
			t.Errorf("got %q and %q; want hello and reload", first, second)
		}
	})
}
