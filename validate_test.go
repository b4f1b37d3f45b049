package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/internal/test/texts"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// wrong is a strategy whose Validate fails.
type wrong struct {
	source

	Port int
}

func (w *wrong) Validate() error { return fmt.Errorf("Port is %d; want 1 to 65535", w.Port) }

func TestInvalidTopologies(t *testing.T) {
	t.Parallel()
	type tops = []cluster.Topology
	src := newSource()
	connect := func(context.Context, cluster.Node) error { return nil }
	listNodes := func(context.Context) ([]cluster.Node, error) { return nil, nil }
	tr, err := memory.New().Join("me:1")
	must(t, err)
	for _, tt := range []struct {
		name       string
		topologies tops
		want       []string // the field or value that each line of the error names
	}{
		{"nothing", tops{{}}, []string{"Name"}},
		{"no name", tops{{Strategy: src}}, []string{"*cluster_test.source"}},
		{"no strategy", tops{{Name: "web"}}, []string{"Strategy"}},
		{"a nil strategy", tops{{Name: "web", Strategy: (*source)(nil)}}, []string{"Strategy"}},
		{"two with one name", tops{{Name: "web", Strategy: src}, {Name: "db", Strategy: src}, {Name: "web", Strategy: src}}, []string{`"web"`}},
		{"wrong settings", tops{{Name: "web", Strategy: &wrong{Port: 70000}}}, []string{"Port is 70000"}},
		{"Poll without arguments", tops{{Name: "web", Strategy: cluster.Poll(0, nil)}}, []string{"0s", "lookup"}},
		{"Poll without a unit", tops{{Name: "web", Strategy: strategy.Poller{Interval: 5, Lookup: polls(list()).(strategy.Poller).Lookup}}}, []string{"5ns"}},
		{"two functions of three", tops{{Name: "web", Strategy: src, Connect: connect, ListNodes: listNodes}}, []string{`"web": Disconnect`}},
		{"ListInterval without ListNodes", tops{{Name: "web", Strategy: src, ListInterval: time.Second}}, []string{"ListInterval"}},
		{"ListInterval without a unit", tops{{Name: "web", Strategy: src, ListInterval: 5, Connect: connect, Disconnect: connect, ListNodes: listNodes}}, []string{"ListInterval is 5ns"}},
		{"a negative ListInterval", tops{{Name: "web", Strategy: src, ListInterval: -time.Second, Connect: connect, Disconnect: connect, ListNodes: listNodes}}, []string{"ListInterval is -1s"}},
		{"Self next to a transport", tops{{Name: "web", Strategy: src, Self: "me:1"}}, []string{`"me:1"`}},
		{"an invalid Self", tops{{Name: "web", Strategy: src, Self: "me", Connect: connect, Disconnect: connect, ListNodes: listNodes}}, []string{`"me"`}},
		{"several mistakes", tops{{Name: "web"}, {Name: "db", Strategy: &wrong{}, Connect: connect}}, []string{`"web"`, "Port is 0", `"db": Disconnect`}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := cluster.Start(t.Context(), tt.topologies, inside.WithTransport(tr))
			wantLines(t, err, tt.want)
		})
	}
}

// wantLines checks that each line of an error has a text.
func wantLines(t *testing.T, err error, want []string) {
	t.Helper()
	if err == nil {
		t.Fatal("got no error")
	}
	lines := strings.Split(err.Error(), "\n")
	if len(lines) != len(want) {
		t.Fatalf("%d lines, want %d:\n%s", len(lines), len(want), err)
	}
	for i, w := range want {
		if !strings.Contains(lines[i], w) {
			t.Errorf("got\n%s, want\n%s", lines[i], w)
		}
	}
}

func TestInvalidOptions(t *testing.T) {
	t.Parallel()
	type opts = []cluster.Option
	for _, tt := range []struct {
		name string
		opts opts
		want []string
	}{
		{"a negative grace", opts{cluster.WithRemoveGrace(-time.Second)}, []string{"WithRemoveGrace(-1s)"}},
		{"a grace without a unit", opts{cluster.WithRemoveGrace(30)}, []string{"WithRemoveGrace(30ns)"}},
		{"zeros", opts{cluster.WithHintTTL(0), cluster.WithConnectTimeout(0)}, []string{"WithHintTTL(0s)", "WithConnectTimeout(0s)"}},
		{"a transport and a mesh", opts{inside.WithTransport(&fakeAgreement{}), cluster.WithMesh(mesh.Config{})}, []string{"WithMesh"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := cluster.Start(t.Context(), []cluster.Topology{{Name: "web"}}, tt.opts...)
			wantLines(t, err, append(tt.want, `"web"`))
		})
	}
}

const goodSecret = "correct horse battery staple"

func TestInvalidEnvironment(t *testing.T) {
	for _, tt := range []struct {
		name                    string
		secret, bind, advertise string
		want                    []string // all in the error
	}{
		{"no secret", "", "", "", []string{"CLUSTER_SECRET", "openssl rand -base64 32"}},
		{"only commas", " , ", "", "", []string{"CLUSTER_SECRET"}},
		{"a short secret", "hunter2", "", "", []string{"CLUSTER_SECRET", "7 bytes", "16"}},
		{"the second is short", goodSecret + ",short", "", "", []string{"CLUSTER_SECRET", "5 bytes", "16"}},
		{"bind", goodSecret, "nonsense", "", []string{"CLUSTER_BIND", "nonsense"}},
		{"advertise", goodSecret, "127.0.0.1:0", "a:b:c", []string{"CLUSTER_ADVERTISE", "a:b:c"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Setenv("CLUSTER_SECRET", tt.secret)
			t.Setenv("CLUSTER_BIND", tt.bind)
			t.Setenv("CLUSTER_ADVERTISE", tt.advertise)
			_, err := cluster.Start(t.Context(), []cluster.Topology{{Name: "web", Strategy: newSource()}})
			if err == nil {
				t.Fatal("got no error")
			}
			for _, want := range tt.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%q isn't in\n%v", want, err)
				}
			}
			if strings.Contains(err.Error(), "hunter2") {
				t.Errorf("the error reveals the secret: %v", err)
			}
		})
	}
}

// TestAMeshFromTheEnvironment also checks that a node that stops is reported as having left.
func TestAMeshFromTheEnvironment(t *testing.T) {
	t.Setenv("CLUSTER_SECRET", goodSecret+", another one of sixteen bytes")
	t.Setenv("CLUSTER_BIND", "127.0.0.1:0")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	start := func(h hosts) *cluster.Supervisor {
		w := &world{T: t, log: &texts.Buffer{}}
		w.start([]cluster.Topology{{Name: "web", Strategy: h}}, inside.WithTransport(nil))
		return w.sup
	}
	a := start(nil)
	b := start(hosts{a.Mesh().Self()})
	events := a.Events(ctx)
	must(t, errors.Join(a.WaitMembers(ctx, 2), b.WaitMembers(ctx, 2)))
	b.Stop()
	must(t, b.Wait())
	for e := range events {
		if e.Kind == cluster.NodeDisconnected {
			if e.Cause != cluster.CauseLeft {
				t.Errorf("the stop is reported as %v, want %v", e.Cause, cluster.CauseLeft)
			}
			return
		}
	}
	t.Errorf("no event reports that the node left: %v", ctx.Err())
}

func TestNoMeshWhereNoneIsNeeded(t *testing.T) {
	t.Setenv("CLUSTER_SECRET", "")
	w := &world{T: t, log: &texts.Buffer{}}
	w.start([]cluster.Topology{(&functions{}).topology("web", hosts{})}, inside.WithTransport(nil))
	if m := w.sup.Mesh(); m.Self() != "" {
		t.Errorf("Mesh is %v", m.Self())
	}
	err := w.sup.SetTopology(cluster.Topology{Name: "new", Strategy: hosts{}})
	if !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("SetTopology of a topology that needs a transport: %v", err)
	}
}

func TestInvalidRoles(t *testing.T) {
	withMeshes(t, 0, func(m *meshes) {
		config := cluster.WithMesh(m.net.Boot("10.0.0.1").Config(mesh.Config{}))
		for _, role := range []string{"", strings.Repeat("x", 65)} {
			_, err := cluster.New(nil, config, cluster.WithRoles(role), quiet())
			wantLines(m.T, err, []string{"WithRoles"})
		}

		_, err := cluster.New([]cluster.Topology{(&functions{}).topology("web", hosts{})}, cluster.WithRoles("web"))
		if !errors.Is(err, errors.ErrUnsupported) {
			m.Errorf("roles with the three functions: %v", err)
		}
	})
}

// These tests check lower and upper bounds for the times in DESIGN.md, with default settings.

func TestTheLongestDurationMeansNever(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		const never = math.MaxInt64
		w.net.Hang("hangs:1")
		src := w.startOne(cluster.WithConnectTimeout(never), cluster.WithRemoveGrace(never), cluster.WithHintTTL(never))
		src.report(list("a:1", "hangs:1"), list(), hint("b:1"), failure(), hint())
		w.net.Transport("b:1").Crash()
		time.Sleep(24 * time.Hour)

		w.join("b:1")
		time.Sleep(maxBackoff)
		w.wantLinked("a day later", "a:1", "b:1")
		w.wantLogged("a day later", map[string]int{"call=": 0})

		w.set(cluster.Topology{Name: "test", Strategy: cluster.Poll(never, func(context.Context, cluster.Node) ([]cluster.Node, error) {
			return nodes("me:1", "a:1"), nil
		})})
		answered := time.Now()
		time.Sleep(24 * time.Hour)
		if last := hidden.Get(w.sup).Status().Topologies[0].LastAnswer; !last.Equal(answered) {
			w.Errorf("the last lookup was at %s, want only one at %s", last, answered)
		}
	})
}
