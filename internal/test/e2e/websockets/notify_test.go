package websockets_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// notify is "Serve a WebSocket" in layers/docs/realtime.md.
func notify(sup *cluster.Supervisor, user string, w http.ResponseWriter, r *http.Request) {
	conn, err := websocket.Accept(w, r, nil)
	if err != nil {
		return
	}
	defer conn.CloseNow()
	ctx := conn.CloseRead(r.Context()) // for a client that only listens; canceled when the socket closes
	send := func(data []byte) { _ = conn.Write(ctx, websocket.MessageText, data) }

	unsubscribe, err := sup.Mesh().Subscribe("user/"+user, mesh.Subscriber{
		Message: func(_ context.Context, m mesh.Message) { send(m.Data) },
		Gap:     func(context.Context, cluster.Node) { send([]byte("reload")) }, // messages may have been missed
	})
	if err != nil {
		return
	}
	defer unsubscribe()
	defer conn.CloseNow()  // runs first, because unsubscribe waits for a blocked send
	send([]byte("reload")) // after subscribing, so that nothing falls in between

	for err == nil {
		select {
		case <-web.Moved(ctx): // the node is shutting down, or the client left
			_ = conn.Close(websocket.StatusServiceRestart, "")
			return
		case <-time.After(10 * time.Second):
			ping, cancel := context.WithTimeout(ctx, 10*time.Second)
			err = conn.Ping(ping)
			cancel()
		}
	}
}

// startNotifier starts two nodes, and connects Ada to the first. ended is closed when her handler returns.
func startNotifier(t *testing.T) (_ *clustertest.Cluster, _ *websocket.Conn, ended chan struct{}) {
	t.Helper()
	ended = make(chan struct{})
	c := clustertest.Start(t, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
		n.Serve(&http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			defer close(ended)
			notify(n.Supervisor, "ada", w, r)
		})}, web.Options{Delay: 5 * time.Second})
	}})
	options := &websocket.DialOptions{HTTPClient: c.Node(0).Client()}
	conn, _, err := websocket.Dial(t.Context(), "ws://example.com/", options) //nolint:bodyclose // conn has it
	testutil.Must(t, err)
	t.Cleanup(func() { conn.CloseNow() })
	return c, conn, ended
}

func TestNotifyDeliversReloadsAndEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, conn, _ := startNotifier(t)
		ctx, sup := testutil.Within(t, time.Minute), c.Node(1).Supervisor
		expect := func(want string) {
			t.Helper()
			if _, got, err := conn.Read(ctx); string(got) != want {
				t.Fatalf("got %q, %v; want %q", got, err, want)
			}
		}

		expect("reload")
		time.Sleep(time.Second)
		err := sup.Mesh().Publish(context.WithoutCancel(ctx), "user/ada", []byte("Your report is ready."))
		testutil.Must(t, err)
		expect("Your report is ready.")
		c.Crash(1)
		expect("reload")

		stopped := make(chan error, 1)
		go func() { stopped <- c.Stop(0) }()
		if _, _, err := conn.Read(ctx); websocket.CloseStatus(err) != websocket.StatusServiceRestart {
			t.Errorf("got %v; want the close code for a restart", err)
		}
		testutil.Must(t, <-stopped)
	})
}

func TestNotifyDropsAnUnresponsiveClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, ended := startNotifier(t) // the client never reads, so it answers no ping
		select {
		case <-ended:
		case <-time.After(30 * time.Second):
			t.Error("the handler is still running")
		}
	})
}
