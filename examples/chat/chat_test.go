package main

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/layers/presence"
	"github.com/libcluster-go/cluster/layers/web"
)

func start(t *testing.T) *clustertest.Cluster {
	t.Helper()
	return clustertest.Start(t, 3, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
		handler, err := newChat(n.Supervisor)
		if err != nil {
			t.Fatal(err)
		}
		n.Serve(&http.Server{Handler: handler}, web.Options{Delay: 5 * time.Second})
	}})
}

// A tab keeps what the page would show.
type tab struct {
	t    *testing.T
	conn *websocket.Conn

	mu     sync.Mutex
	lobby  map[string][]presence.Entry[status]
	events []string // since the last call of expect
}

// dial joins the lobby, but doesn't read yet.
func dial(t *testing.T, entry *clustertest.Node, name string) *tab {
	t.Helper()
	options := &websocket.DialOptions{HTTPClient: entry.Client()}
	conn, _, err := websocket.Dial(t.Context(), "ws://example.com/socket?name="+name, options) //nolint:bodyclose // conn has it
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.CloseNow() })
	b := &tab{t: t, conn: conn, lobby: map[string][]presence.Entry[status]{}}
	b.send(frame{Op: "join", To: "lobby"})
	return b
}

func open(t *testing.T, entry *clustertest.Node, name string) *tab {
	t.Helper()
	b := dial(t, entry, name)
	go b.read()
	return b
}

func (b *tab) read() {
	for err := error(nil); err == nil; {
		var f frame
		err = wsjson.Read(b.t.Context(), b.conn, &f)
		b.mu.Lock()
		switch {
		case err != nil:
			b.events = append(b.events, websocket.CloseStatus(err).String())
		case f.Op == "online" && f.To == "lobby":
			for user, entries := range f.Users {
				if b.lobby[user] = entries; entries == nil {
					delete(b.lobby, user)
					b.events = append(b.events, user+" left")
				}
			}
		case f.Op == "say", f.Op == "tell":
			b.events = append(b.events, fmt.Sprintf("%s to %s: %.10s", f.From, f.To, f.Text))
		case f.Op == "gap":
			b.events = append(b.events, "gap")
		}
		b.mu.Unlock()
	}
}

func (b *tab) send(f frame) {
	b.t.Helper()
	if err := wsjson.Write(b.t.Context(), b.conn, f); err != nil {
		b.t.Fatal(err)
	}
	time.Sleep(200 * time.Millisecond)
}

// expect checks the lobby's users, of which those who type have a star, and the new events without repetitions.
func (b *tab) expect(users string, events ...string) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	names := slices.Sorted(maps.Keys(b.lobby))
	for i, name := range names {
		if slices.ContainsFunc(b.lobby[name], func(e presence.Entry[status]) bool { return e.Value.Typing }) {
			names[i] += "*"
		}
	}
	if got := slices.Compact(b.events); strings.Join(names, " ") != users || !slices.Equal(got, events) {
		b.t.Errorf("the page shows %v and %q; want %q and %q", names, got, users, events)
	}
	b.events = nil
}

func TestRoomsDirectMessagesAndTyping(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := start(t)
		ada, phone, bob := open(t, c.Node(0), "ada"), open(t, c.Node(1), "ada"), open(t, c.Node(2), "bob")
		time.Sleep(time.Minute) // several pings

		ada.send(frame{Op: "join", To: "go"})
		bob.send(frame{Op: "join", To: "go"})
		bob.send(frame{Op: "say", To: "go", Text: "hello"})
		bob.send(frame{Op: "tell", To: "ada", Text: "psst"})
		bob.send(frame{Op: "typing", To: "lobby", Typing: true})
		ada.expect("ada bob*", "bob to go: hello", "bob to ada: psst")
		phone.expect("ada bob*", "bob to ada: psst")
		bob.expect("ada bob*", "bob to go: hello")

		bob.send(frame{Op: "leave", To: "lobby"})
		ada.send(frame{Op: "say", To: "lobby", Text: "bye"})
		ada.expect("ada bob", "ada to lobby: bye")
		time.Sleep(5 * time.Second)
		ada.expect("ada", "bob left")

		bob.send(frame{Op: "say", To: "lobby", Text: "refused"})
		bob.expect("ada bob*", "StatusPolicyViolation")
		ada.expect("ada")
	})
}

// The page would take a whisper to such a name for a message to the whole room, or to somebody else.
func TestBadNamesAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := start(t).Node(0).Client()
		for _, name := range []string{"", "zo%C3%AB", "ada+bob", "ada%0A", "%FF", strings.Repeat("a", 41)} {
			response, err := client.Get("http://example.com/socket?name=" + name)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if response.StatusCode != http.StatusBadRequest {
				t.Errorf("the name %q gets %s; want 400", name, response.Status)
			}
		}
	})
}

func TestRestartAndCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := start(t)
		ada, bob := open(t, c.Node(0), "ada"), open(t, c.Node(1), "bob")

		go c.Stop(1)
		time.Sleep(4 * time.Second)
		bob.expect("ada bob")
		time.Sleep(3 * time.Second)
		bob.expect("ada bob", "StatusServiceRestart")

		open(t, c.Node(2), "bob").send(frame{Op: "say", To: "lobby", Text: "back"})
		time.Sleep(time.Minute)
		ada.expect("ada bob", "bob to lobby: back")

		c.Crash(2)
		time.Sleep(6 * time.Second)
		ada.expect("ada", "gap", "bob left")
	})
}

func TestBrowserThatDoesntRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := start(t)
		ada, dead, slow := open(t, c.Node(0), "ada"), dial(t, c.Node(0), "dead"), dial(t, c.Node(0), "slow")
		long := frame{Op: "say", To: "lobby", Text: strings.Repeat("x", 30_000)}
		for range 100 { // more than the sockets hold
			if err := wsjson.Write(t.Context(), ada.conn, long); err != nil {
				t.Fatal(err)
			}
		}
		ada.send(frame{Op: "say", To: "lobby", Text: "last"})
		ada.expect("ada dead slow", "ada to lobby: xxxxxxxxxx", "ada to lobby: last")

		// Leaving a room cancels the context of the blocked subscriber, which must not close the socket.
		slow.send(frame{Op: "leave", To: "lobby"})
		go slow.read()
		ada.send(frame{Op: "tell", To: "slow", Text: "psst"})
		slow.expect("ada dead slow", "ada to lobby: xxxxxxxxxx", "ada to slow: psst")

		time.Sleep(2*patience + 5*time.Second)
		ada.expect("ada", "slow left", "dead left")
		dead.conn.CloseNow()
	})
}

func TestStalledBrowserDelaysNoUnsubscribe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := start(t)
		ada, slow := open(t, c.Node(0), "ada"), dial(t, c.Node(0), "slow")
		slow.send(frame{Op: "join", To: "go"})
		ada.send(frame{Op: "join", To: "go"})
		for range 100 { // more than the socket holds
			if err := wsjson.Write(t.Context(), ada.conn, frame{Op: "say", To: "go", Text: strings.Repeat("x", 30_000)}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)

		slow.send(frame{Op: "leave", To: "go"})
		slow.send(frame{Op: "tell", To: "ada", Text: "psst"})
		ada.expect("ada slow", "ada to go: xxxxxxxxxx", "slow to ada: psst")
	})
}
