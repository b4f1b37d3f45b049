package presence_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/presence"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

type service struct {
	sup     *cluster.Supervisor
	viewers *presence.Tracker[struct{}]
}

func (s *service) events(w http.ResponseWriter, r *http.Request) {
	user, document := r.FormValue("user"), r.FormValue("document") // a real service would check who the user is
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()

	events := make(chan string) // unbuffered, because each subscription has a queue already
	pass := func(ctx context.Context, name string, value any) {
		data, _ := json.Marshal(value) // JSON has no line breaks, which would end the event
		select {
		case events <- fmt.Sprintf("event: %s\ndata: %s\n\n", name, data):
		case <-ctx.Done(): // the handler has returned
		}
	}

	unsubscribe, err := s.sup.Mesh().Subscribe("user/"+user, mesh.Subscriber{
		Message: func(ctx context.Context, m mesh.Message) { pass(ctx, "notification", string(m.Data)) },
		Gap:     func(ctx context.Context, _ cluster.Node) { pass(ctx, "reload", nil) },
	})
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	defer unsubscribe()

	me, err := s.viewers.Track(document, user, struct{}{})
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	defer me.Untrack()
	go func() {
		for range s.viewers.Watch(ctx, document) { // for a large room, send only the changes
			pass(ctx, "viewers", slices.Sorted(maps.Keys(s.viewers.List(document))))
		}
	}()
	writeEvents(ctx, w, events)
}

func writeEvents(ctx context.Context, w http.ResponseWriter, events <-chan string) {
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // for nginx
	control := http.NewResponseController(w)
	for event := "retry: 1000\n\n"; ; { // the browser must reconnect well within Linger
		control.SetWriteDeadline(time.Now().Add(15 * time.Second)) // longer than the time between pings
		if _, err := io.WriteString(w, event); err != nil || control.Flush() != nil {
			return
		}
		select {
		case event = <-events:
		case <-time.After(10 * time.Second):
			event = ": ping\n\n"
		case <-web.Moved(ctx):
			return
		}
	}
}

// This handler sends server-sent events: a user's notifications, and the list of people who are viewing a document.
func Example_serverSentEvents() {
	alone := []cluster.Topology{{Name: "app", Strategy: static.Strategy{}}}
	config := mesh.Config{Bind: "127.0.0.1:0", Secrets: []string{mesh.NewSecret()}}
	sup, err := cluster.Start(alone, cluster.WithMesh(config))
	if err != nil {
		panic(err)
	}
	defer sup.Stop()
	viewers, err := presence.New[struct{}](sup, "viewers", presence.Options{Linger: 5 * time.Second})
	if err != nil {
		panic(err)
	}
	s := &service{sup, viewers}
	server := httptest.NewServer(http.HandlerFunc(s.events)) // in your program, use web.Serve
	defer server.Close()

	response, err := http.Get(server.URL + "/?document=plan&user=ada")
	if err != nil {
		panic(err)
	}
	defer response.Body.Close()
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "data: [") {
			fmt.Println(lines.Text())
			break
		}
	}
	// Output: data: ["ada"]
}
