package supervisor_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/settings"
	"github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/presence"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/layers/tasks"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func failure[T any](_ T, err error) error { return err }

func idleTasks(name string, ids ...string) tasks.Group[int] {
	all := map[string]int{}
	for _, id := range ids {
		all[id] = 0
	}
	return tasks.Group[int]{
		Name: name,
		List: func(context.Context, []string) (map[string]int, error) { return all, nil },
		Run:  func(_ context.Context, id string, _ int) error { return errors.New("no login for " + id) },
	}
}

func TestNamesMustBePlainText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		harness.StartCluster(t, 1, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			for _, name := range []string{"caf\xe9", "two\nlines"} {
				ctx, sup, method := testutil.Within(t, time.Second), n.Supervisor, rpc.Method[int, int]{Name: name}
				answer := func(context.Context, int) (int, error) { return 0, nil }
				idle := func(ctx context.Context) error { <-ctx.Done(); return nil }
				topology := cluster.Topology{Name: name, Strategy: static.Strategy{Hosts: []string{"10.0.0.1"}}}

				for what, err := range map[string]error{
					"role":           failure(cluster.New(nil, cluster.WithRoles(name))),
					"topology":       sup.SetTopology(topology),
					"singleton":      singleton.Run(ctx, sup, singleton.Job{Name: name, Run: idle}),
					"group":          tasks.Start(t.Context(), sup, idleTasks(name)),
					"map":            failure(keyed.New(sup, name, keyed.Options[int]{})),
					"tracker":        failure(presence.New[int](sup, name, presence.Options{})),
					"Serve":          method.Serve(sup, answer),
					"ServeSingleton": failure(method.ServeSingleton(ctx, answer)),
					"CallOwner":      failure(method.CallOwner(ctx, sup, "key", 0)),
					"CallSingleton":  failure(method.CallSingleton(ctx, sup, "leader", 0)),
					"tasks.Call":     failure(tasks.Call(ctx, sup, method, "group", "id", 0)),
				} {
					if !errors.Is(err, settings.ErrNotPlain) || !settings.IsPlain(err.Error()) {
						t.Errorf("%s %q: got the error %q; want one line that says what is allowed", what, name, err)
					}
				}
			}
		}})
	})
}

// Keys, IDs and topics may have any bytes, and so may the names that a call looks for.
func TestAClientsTextForgesNoLine(t *testing.T) {
	const text = "caf\xe9\nforged"
	synctest.Test(t, func(t *testing.T) {
		var log testutil.Buffer
		var values *keyed.Map[int]
		c := harness.StartCluster(t, 2, clustertest.Options{
			Mesh: mesh.Config{Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))},
			Setup: func(ctx context.Context, n *clustertest.Node) {
				values = testutil.MustGet(keyed.New(n.Supervisor, "values", keyed.Options[int]{}))
				testutil.Must(t, tasks.Start(ctx, n.Supervisor, idleTasks("group", text)))
				testutil.MustGet(n.Mesh().Subscribe(text, mesh.Subscriber{Message: func(context.Context, mesh.Message) { panic(text) }}))
			},
		})
		time.Sleep(20 * time.Second)
		sup, peer, method := c.Node(0).Supervisor, c.Node(1).Mesh().Self(), rpc.Method[int, int]{Name: "method"}
		soon := func() context.Context { return testutil.Within(t, time.Second) }
		testutil.Must(t, sup.Mesh().Publish(soon(), text, nil))

		for what, err := range map[string]error{
			"key":          failure(method.CallOwner(soon(), sup, text, 0)),
			"role":         failure(rpc.Method[int, int]{Name: "method", Role: text}.CallOwner(soon(), sup, "key", 0)),
			"singleton":    failure(method.CallSingleton(soon(), sup, text, 0)),
			"failing task": failure(tasks.Call(soon(), sup, method, "group", text, 0)),
			"unknown task": failure(tasks.Call(soon(), sup, method, "group", text+"?", 0)),
			"group":        tasks.Refresh(soon(), sup, text, text),
			"value":        failure(values.View(soon(), text, func(*int) {})),
			"subject":      failure(sup.Mesh().Request(soon(), peer, text, nil)),
			"service":      failure(sup.Mesh().Dial(soon(), peer, text)),
		} {
			if err == nil || !settings.IsPlain(err.Error()) {
				t.Errorf("%s: got the error %q; want one line of valid text", what, err)
			}
		}
		if got := log.String(); !strings.Contains(got, `\nforged`) || strings.Contains(got, "\nforged") {
			t.Errorf("want the text only with escapes, in this log:\n%s", got)
		}
	})
}
