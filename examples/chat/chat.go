package main

import (
	"context"
	"embed"
	"log"
	"net/http"
	"strings"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/web"
)

//go:embed index.html
var page embed.FS

const (
	socketPattern = "GET /rooms/{room}/socket"
	allRooms      = "all" // the topic for lines that begin with /all
	maxName       = 40    // the longest name of a user, in bytes

	// patience is the time between two pings, and the time that a browser gets to answer or to read.
	patience = 10 * time.Second
)

func routes() []web.Route {
	return []web.Route{{Pattern: socketPattern, Key: func(r *http.Request) string { return r.PathValue("room") }}}
}

type chat struct {
	sup   *cluster.Supervisor
	rooms rooms // the chat rooms that this node owns
}

func newChat(sup *cluster.Supervisor) (http.Handler, error) {
	c := &chat{sup: sup}

	// The rooms are spread over all nodes, so a line for all of them is published.
	_, err := sup.Mesh().Subscribe(allRooms, mesh.Subscriber{
		Message: func(_ context.Context, m mesh.Message) { c.rooms.sayEverywhere(string(m.Data)) },
		Gap:     func(context.Context, cluster.Node) { c.rooms.sayEverywhere("You may have missed lines for all rooms.") },
	})
	if err != nil {
		return nil, err
	}

	mux := http.NewServeMux()
	mux.Handle("GET /{$}", http.FileServerFS(page))
	mux.Handle("GET /readyz", web.Handler(sup))
	mux.HandleFunc(socketPattern, c.socket)
	return mux, nil
}

// socket serves one browser, on the owner of its room. A real chat would check who the user is.
func (c *chat) socket(w http.ResponseWriter, r *http.Request) {
	room, name := r.PathValue("room"), r.FormValue("name")
	if name == "" || len(name) > maxName {
		http.Error(w, "the name must have 1 to 40 bytes", http.StatusBadRequest)
		return
	}
	conn, err := websocket.Accept(w, r, nil)
	if err != nil {
		return // Accept has answered
	}

	u := &user{name: name, updates: make(chan update, 256)}
	u.updates <- update{Node: string(c.sup.Mesh().Self())}
	c.rooms.join(room, u)
	defer c.rooms.leave(room, u)

	// web.Serve waits for this handler, and the handler for its reader, so both can still use the cluster.
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		c.read(r.Context(), conn, room, name)
	}()
	_ = conn.Close(write(r, conn, u, gone), "") // fails if the browser has gone
	<-gone
}

// read passes on a browser's lines until its connection ends.
func (c *chat) read(ctx context.Context, conn *websocket.Conn, room, name string) {
	for {
		_, line, err := conn.Read(ctx)
		if err != nil {
			return
		}

		text, toAll := strings.CutPrefix(string(line), "/all ")
		if !toAll {
			c.rooms.say(room, name+": "+text)
		} else if err := c.sup.Mesh().Publish(ctx, allRooms, []byte(name+" to all rooms: "+text)); err != nil {
			log.Print(err)
		}
	}
}

// write sends a browser its updates, and returns why its connection should end.
func write(r *http.Request, conn *websocket.Conn, u *user, gone <-chan struct{}) websocket.StatusCode {
	pings := time.Tick(patience) // they find dead browsers, and keep a proxy from closing an idle connection
	for {
		var send func(context.Context) error
		select {
		case <-web.Moved(r.Context()):
			return websocket.StatusServiceRestart
		case <-gone:
			return websocket.StatusNormalClosure
		case <-pings:
			send = conn.Ping
		case next, ok := <-u.updates:
			if !ok {
				return websocket.StatusTryAgainLater
			}
			send = func(ctx context.Context) error { return wsjson.Write(ctx, conn, next) }
		}

		ctx, cancel := context.WithTimeout(r.Context(), patience)
		err := send(ctx)
		cancel()
		if err != nil {
			return websocket.StatusGoingAway
		}
	}
}
