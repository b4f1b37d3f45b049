// This is the code of docs/messaging.md, which includes the request in docs/owners.md.

package guides_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func handleEvictions(sup *cluster.Supervisor, cache *sync.Map) error {
	err := sup.Mesh().Handle("evict", func(ctx context.Context, msg mesh.Message) {
		cache.Delete(string(msg.Data))
	})
	return err
}

func TestMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var caches [3]sync.Map
		c := clustertest.Start(t, 3, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			caches[n.Index].Store("user:42", true)
			testutil.Must(t, handleEvictions(n.Supervisor, &caches[n.Index]))
		}})
		ctx, sup, member := t.Context(), c.Node(0), c.Node(1).Members().Self()

		var err error
		//nolint:ineffassign,staticcheck,wastedassign // the guide shows two alternatives
		err = sup.Mesh().Send(ctx, member.Node, "evict", []byte("user:42"))
		err = sup.Mesh().Broadcast(ctx, "evict", []byte("user:42")) // doesn't include this node
		testutil.Must(t, err)

		time.Sleep(time.Second)
		for i := range caches {
			if _, cached := caches[i].Load("user:42"); cached != (i == 0) {
				t.Errorf("node %d has the entry: %t; want it only on the sender", i, cached)
			}
		}
	})
}

type profileStore map[string]string

func (s profileStore) Get(key string) (string, bool) {
	profile, ok := s[key]
	return profile, ok
}

func respondWithProfiles(sup *cluster.Supervisor, profiles profileStore) error {
	const ErrNoUser = mesh.ErrorCode("no_user")

	err := sup.Mesh().Respond("profile", func(ctx context.Context, msg mesh.Message) ([]byte, error) {
		profile, ok := profiles.Get(string(msg.Data))
		if !ok {
			return nil, ErrNoUser
		}
		return json.Marshal(profile)
	})
	return err
}

func TestRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		profiles := profileStore{"user:42": "Ada"}
		c := clustertest.Start(t, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			testutil.Must(t, respondWithProfiles(n.Supervisor, profiles))
		}})
		ask := func(ctx context.Context, sup *cluster.Supervisor) error {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()

			owner, err := sup.Owner("user:42")
			if err != nil {
				return err
			}
			reply, err := sup.Mesh().Request(ctx, owner.Node, "profile", []byte("user:42"))
			if err == nil && string(reply) != `"Ada"` {
				t.Errorf("got the reply %s", reply)
			}
			return err
		}

		for _, n := range c.Running() {
			testutil.Must(t, ask(t.Context(), n.Supervisor))
		}
		clear(profiles)
		for _, n := range c.Running() {
			testutil.WantError(t, ask(t.Context(), n.Supervisor), mesh.ErrorCode("no_user"))
		}
	})
}

func printReports(sup *cluster.Supervisor, fmt printer, while func()) error {
	unsubscribe, err := sup.Mesh().Subscribe("user/ada", mesh.Subscriber{
		Message: func(ctx context.Context, msg mesh.Message) {
			fmt.Println(string(msg.Data))
		},
	})
	if err != nil {
		return err
	}
	defer unsubscribe()
	while()
	return nil
}

func TestPublishingAfterTheClientHungUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 2, clustertest.Options{})
		var out testutil.Buffer
		testutil.Must(t, printReports(c.Node(0).Supervisor, printer{&out}, func() {
			ctx, hangUp := context.WithCancel(t.Context())
			hangUp()
			sup := c.Node(1)
			testutil.WantError(t, sup.Mesh().Publish(ctx, "user/ada", []byte("lost")), context.Canceled)
			err := sup.Mesh().Publish(context.WithoutCancel(ctx), "user/ada", []byte("Your report is ready."))
			testutil.Must(t, err)
			time.Sleep(time.Second)
		}))
		if got := out.String(); got != "Your report is ready.\n" {
			t.Errorf("the subscriber printed %q", got)
		}
	})
}

// flakyPrices is a copy of a table whose first two reloads fail.
type flakyPrices struct{ reloads, changes atomic.Int32 }

func (p *flakyPrices) ApplyIfNewer([]byte) { p.changes.Add(1) }

func (p *flakyPrices) Reload(context.Context) error {
	if p.reloads.Add(1) <= 2 {
		return errors.New("the database is down")
	}
	return nil
}

func TestGapReloadsUntilItSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 3, clustertest.Options{})
		sup, prices := c.Node(0), new(flakyPrices)
		unsubscribe, err := sup.Mesh().Subscribe("prices", mesh.Subscriber{
			Message: func(ctx context.Context, msg mesh.Message) {
				prices.ApplyIfNewer(msg.Data)
			},
			Gap: func(ctx context.Context, _ cluster.Node) {
				for ctx.Err() == nil && prices.Reload(ctx) != nil {
					time.Sleep(time.Second) // keep trying, because Gap won't be called again for this loss
				}
			},
		})
		testutil.Must(t, err)
		defer unsubscribe()

		c.Crash(2)
		time.Sleep(500 * time.Millisecond)
		testutil.Must(t, c.Node(1).Mesh().Publish(t.Context(), "prices", nil))
		time.Sleep(time.Second)
		if prices.changes.Load() != 0 {
			t.Error("a message overtook the reload")
		}
		time.Sleep(time.Minute)
		if reloads, changes := prices.reloads.Load(), prices.changes.Load(); reloads < 3 || changes != 1 {
			t.Errorf("got %d reloads and %d changes, want at least 3 and exactly 1", reloads, changes)
		}
	})
}

func serveSnapshots(sup *cluster.Supervisor, server *http.Server) error {
	listener, err := sup.Mesh().ListenService("snapshots")
	if err != nil {
		return err
	}
	go server.Serve(listener)
	return nil
}

func fetchSnapshot(ctx context.Context, sup *cluster.Supervisor, member cluster.Member, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	conn, err := sup.Mesh().Dial(ctx, member.Node, "snapshots")
	if err != nil {
		return err
	}
	defer conn.Close()

	fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
	_, err = io.Copy(out, conn)
	return err
}

func TestStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 2, clustertest.Options{})
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "state") })}
		defer server.Close()
		testutil.Must(t, serveSnapshots(c.Node(1).Supervisor, server))

		var out strings.Builder
		testutil.Must(t, fetchSnapshot(t.Context(), c.Node(0).Supervisor, c.Node(1).Members().Self(), &out))
		if !strings.HasSuffix(out.String(), "state") {
			t.Errorf("got %q", out.String())
		}
	})
}
