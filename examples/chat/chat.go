package main

import (
	"context"
	"embed"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/presence"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/transport/mesh"
)

//go:embed index.html
var page embed.FS

const (
	maxRooms = 20 // for each socket

	// patience is the time between two pings, and the time that a browser gets to answer one.
	patience = 10 * time.Second
)

// A frame is one message on a WebSocket. A browser sends join, leave, typing, say and tell. It gets hello, online, say,
// tell and gap.
type frame struct {
	Op     string `json:"op"`
	To     string `json:"to,omitempty"` // a room; in a tell, a user
	From   string `json:"from,omitempty"`
	Text   string `json:"text,omitempty"`
	Typing bool   `json:"typing,omitempty"`

	Users map[string][]presence.Entry[status] `json:"users,omitempty"` // a user without entries has left
	All   bool                                `json:"all,omitempty"`   // Users has everybody, and not only changes
}

type status struct{ Typing bool }

func newChat(sup *cluster.Supervisor) (http.Handler, error) {
	// A browser that reconnects within five seconds doesn't appear to leave.
	online, err := presence.New[status](sup, "chat", presence.Options{Linger: 5 * time.Second})
	if err != nil {
		return nil, err
	}

	validName := regexp.MustCompile(`^[\w-]{1,40}$`) // the page can whisper only to such names
	mux := http.NewServeMux()
	mux.Handle("GET /{$}", http.FileServerFS(page))
	mux.Handle("GET /readyz", statushttp.ReadinessHandler(sup))
	mux.HandleFunc("GET /socket", func(w http.ResponseWriter, r *http.Request) {
		user := r.FormValue("name") // a real chat would check who the user is, and limit the rate of frames
		if !validName.MatchString(user) {
			http.Error(w, "the name must have 1 to 40 ASCII letters, digits, - or _", http.StatusBadRequest)
			return
		}
		conn, err := websocket.Accept(w, r, nil)
		if err != nil {
			return // Accept has answered
		}
		b := &browser{mesh: sup.Mesh(), online: online, conn: conn, out: make(chan []byte), user: user, rooms: map[string]room{}}
		_ = conn.Close(websocket.StatusPolicyViolation, fmt.Sprintf("%.100s", b.serve(r.Context()))) // unless it has ended
	})
	return mux, nil
}

// A browser is one WebSocket. Only the goroutine in serve uses rooms.
type browser struct {
	mesh   *mesh.Mesh
	online *presence.Tracker[status]
	conn   *websocket.Conn
	out    chan []byte // from the subscribers to forward
	user   string
	rooms  map[string]room
}

// A room is a browser's membership of a room.
type room struct {
	me    *presence.Tracked[status]
	leave func()
}

// serve handles the browser's frames until the socket ends, or a frame is refused. All writes use the socket's context,
// because the library closes the socket if the context of a running write ends.
func (b *browser) serve(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		for _, r := range b.rooms {
			r.leave()
		}
	}()
	defer cancel()
	go b.keepAlive(ctx)
	go b.forward(ctx)

	unsubscribe, err := b.subscribe("tell/" + b.user)
	if err != nil {
		return err
	}
	defer unsubscribe()

	for err = wsjson.Write(ctx, b.conn, frame{Op: "hello", From: string(b.mesh.Self())}); err == nil; {
		var f frame
		if err = wsjson.Read(ctx, b.conn, &f); err == nil {
			err = b.handle(ctx, f)
		}
	}
	return err
}

func (b *browser) handle(ctx context.Context, f frame) error {
	r, isIn := b.rooms[f.To]
	switch {
	case f.Op == "join" && !isIn && len(b.rooms) < maxRooms:
		return b.join(ctx, f.To)
	case f.Op == "leave" && isIn:
		r.leave()
		delete(b.rooms, f.To)
		return nil
	case f.Op == "typing" && isIn:
		return r.me.Update(status{Typing: f.Typing})
	case f.Op == "say" && isIn, f.Op == "tell":
		data, _ := json.Marshal(frame{Op: f.Op, To: f.To, From: b.user, Text: f.Text}) // strings can't fail
		return b.mesh.Publish(context.WithoutCancel(ctx), f.Op+"/"+f.To, data)
	}
	return fmt.Errorf("can't %s %q", f.Op, f.To)
}

// subscribe passes a topic on to the browser. A browser that doesn't read blocks only its own subscriptions. Those
// leave the writing to forward, because unsubscribe waits for them, and a canceled write would close the socket.
func (b *browser) subscribe(topic string) (unsubscribe func(), err error) {
	pass := func(ctx context.Context, data []byte) {
		select {
		case b.out <- data:
		case <-ctx.Done():
		}
	}
	return b.mesh.Subscribe(topic, mesh.Subscriber{
		Message: func(ctx context.Context, m mesh.Message) { pass(ctx, m.Data) },
		Gap:     func(ctx context.Context, _ cluster.Node) { pass(ctx, []byte(`{"op":"gap"}`)) },
	})
}

// forward writes the subscribers' frames to the socket.
func (b *browser) forward(ctx context.Context) {
	for {
		select {
		case data := <-b.out:
			_ = b.conn.Write(ctx, websocket.MessageText, data) // serve notices a failure
		case <-ctx.Done():
			return
		}
	}
}

// join subscribes before it tracks the user, so that the user hears everybody who sees the user online.
func (b *browser) join(ctx context.Context, name string) error {
	unsubscribe, err := b.subscribe("say/" + name)
	if err != nil {
		return err
	}
	me, err := b.online.Track(name, b.user, status{})
	if err != nil {
		unsubscribe()
		return err
	}

	inRoom, stopWatching := context.WithCancel(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		first := true
		for users := range b.online.Watch(inRoom, name) {
			_ = wsjson.Write(ctx, b.conn, frame{Op: "online", To: name, Users: users, All: first}) // serve notices a failure
			first = false
		}
	}()

	b.rooms[name] = room{me: me, leave: func() {
		unsubscribe()
		stopWatching()          // before the update, so that this browser isn't told of it
		_ = me.Update(status{}) // or the user would seem to type while the entry lingers
		me.Untrack()
		<-watched // or a late list could follow the first one after the next join
	}}
	return nil
}

// keepAlive closes the socket when the browser is dead, or should connect to another node. The pings also keep a proxy
// from closing an idle socket.
func (b *browser) keepAlive(ctx context.Context) {
	for err := error(nil); err == nil; {
		select {
		case <-ctx.Done():
			return
		case <-web.Moved(ctx):
			_ = b.conn.Close(websocket.StatusServiceRestart, "") // fails if the browser has gone
			return
		case <-time.After(patience):
			limit, cancel := context.WithTimeout(ctx, patience)
			err = b.conn.Ping(limit)
			cancel()
		}
	}
	_ = b.conn.CloseNow() // fails if the ping has closed it
}
