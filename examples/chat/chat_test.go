package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/web"
)

func start(t *testing.T) *clustertest.Cluster {
	t.Helper()
	return clustertest.Start(t, 3, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
		handler, err := newChat(n.Supervisor)
		if err != nil {
			t.Fatal(err)
		}
		n.Serve(&http.Server{Handler: handler}, web.Options{Routes: routes()})
	}})
}

// roomOf returns a room that node i owns.
func roomOf(c *clustertest.Cluster, i int) string {
	for room := 0; ; room++ {
		if owner, _ := c.Node(i).Owner(fmt.Sprint(room)); owner.Self {
			return fmt.Sprint(room)
		}
	}
}

// A browser keeps what the page would show. Read its fields after synctest.Wait.
type browser struct {
	conn   *websocket.Conn
	online []string
	lines  []string
	closed websocket.StatusCode
}

func join(t *testing.T, entry *clustertest.Node, room, name string) *browser {
	t.Helper()
	url := "ws://example.com/rooms/" + room + "/socket?name=" + name
	conn, _, err := websocket.Dial(t.Context(), url, &websocket.DialOptions{HTTPClient: entry.Client()}) //nolint:bodyclose // conn has it
	if err != nil {
		t.Fatal(err)
	}

	b := &browser{conn: conn}
	go func() {
		for {
			var next update
			switch err := wsjson.Read(t.Context(), conn, &next); {
			case err != nil:
				b.closed = websocket.CloseStatus(err)
				return
			case next.Online != nil:
				b.online = next.Online
			case next.Line != "":
				b.lines = append(b.lines, next.Line)
			}
		}
	}()
	synctest.Wait()
	return b
}

func (b *browser) say(t *testing.T, line string) {
	t.Helper()
	if err := b.conn.Write(t.Context(), websocket.MessageText, []byte(line)); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
}

func expect(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("the page shows %q, want %q", got, want)
	}
}

func TestRooms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := start(t)
		alice, bob := join(t, c.Node(0), roomOf(c, 1), "alice"), join(t, c.Node(2), roomOf(c, 1), "bob")
		carol := join(t, c.Node(0), roomOf(c, 2), "carol")
		time.Sleep(time.Minute) // several pings

		alice.say(t, "hello")
		alice.say(t, "/all lunch")
		expect(t, bob.lines, "alice: hello", "alice to all rooms: lunch")
		expect(t, carol.lines, "alice to all rooms: lunch")
		expect(t, bob.online, "alice", "bob")

		alice.conn.CloseNow()
		synctest.Wait()
		expect(t, bob.online, "bob")
	})
}

func TestRestart(t *testing.T) {
	for name, stops := range map[string]int{"alice's entry": 0, "the owner": 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := start(t)
				room := roomOf(c, 1)
				alice, bob := join(t, c.Node(0), room, "alice"), join(t, c.Node(2), room, "bob")

				if err := c.Stop(stops); err != nil {
					t.Error(err)
				}
				synctest.Wait()
				if alice.closed != websocket.StatusServiceRestart || (bob.closed != 0) != (stops == 1) {
					t.Fatalf("alice's socket has the status %v, and bob's %v", alice.closed, bob.closed)
				}
				if bob.closed != 0 {
					bob = join(t, c.Node(2), room, "bob")
				}
				expect(t, bob.online, "bob")

				join(t, c.Node(2), room, "alice").say(t, "back again")
				expect(t, bob.online, "alice", "bob")
				expect(t, bob.lines, "alice: back again")
			})
		})
	}
}
