package rules_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// wrong is a strategy whose Validate fails.
type wrong struct {
	source

	Port int
}

func (w *wrong) Validate() error { return fmt.Errorf("Port is %d; want 1 to 65535", w.Port) }

// byValue is a transport that can't be compared.
type byValue struct {
	*memory.Transport

	Zones []string
}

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
		want       []string // lines of the error
	}{
		{"nothing", tops{{}}, []string{`cluster: topology 0 (strategy <nil>) has no Name; set one, such as "web"`}},
		{"no name", tops{{Strategy: src}}, []string{`cluster: topology 0 (strategy *rules_test.source) has no Name; set one, such as "web"`}},
		{"no strategy", tops{{Name: "web"}}, []string{`cluster: topology "web" has no Strategy; set one, such as static.Strategy or cluster.Poll`}},
		{"a nil strategy", tops{{Name: "web", Strategy: (*source)(nil)}}, []string{`cluster: topology "web" has no Strategy; set one, such as static.Strategy or cluster.Poll`}},
		{"two with one name", tops{{Name: "web", Strategy: src}, {Name: "db", Strategy: src}, {Name: "web", Strategy: src}}, []string{`cluster: topologies 0 and 2 are both named "web"; give each its own Name`}},
		{"wrong settings", tops{{Name: "web", Strategy: &wrong{Port: 70000}}}, []string{`topology "web": strategy *rules_test.wrong: Port is 70000; want 1 to 65535`}},
		{
			"Poll without arguments",
			tops{{Name: "web", Strategy: cluster.Poll(0, nil)}},
			[]string{
				`topology "web": strategy strategy.Poller: interval is 0s; want at least 1ms, such as 5*time.Second`,
				`lookup is nil; want a function that returns the nodes`,
			},
		},
		{
			"Poll without a unit",
			tops{{Name: "web", Strategy: cluster.Poller{Interval: 5, Lookup: func(context.Context, cluster.Discovery) cluster.Answer { return cluster.Answer{Complete: true} }}}},
			[]string{`topology "web": strategy strategy.Poller: interval is 5ns; want at least 1ms, such as 5*time.Second`},
		},
		{"two functions of three", tops{{Name: "web", Strategy: src, Connect: connect, ListNodes: listNodes}}, []string{`topology "web": Disconnect is nil; set all of Connect, Disconnect and ListNodes, or none`}},
		{
			"a transport and functions",
			tops{{Name: "web", Strategy: src, Transport: tr, Connect: connect, Disconnect: connect, ListNodes: listNodes}},
			[]string{`topology "web": both Transport (*memory.Transport) and the three functions are set; set one of the two`},
		},
		{"times without a unit", tops{{Name: "web", Strategy: src, RemoveGrace: 30, HintTTL: -1}}, []string{`"web": RemoveGrace is 30ns`, `"web": HintTTL is -1ns`}},
		{"a nil transport", tops{{Name: "web", Strategy: src, Transport: (*memory.Transport)(nil)}}, []string{`topology "web": Transport is a nil *memory.Transport; leave it out for the default`}},
		{
			"a transport that can't be compared",
			tops{{Name: "web", Strategy: src, Transport: byValue{tr, nil}}},
			[]string{`topology "web": Transport is a rules_test.byValue, which can't be compared, so topologies could not share it; use a pointer`},
		},
		{"Self next to a transport", tops{{Name: "web", Strategy: src, Transport: tr, Self: "me:1"}}, []string{`topology "web": Self is "me:1", but a transport has its own; set Self only next to the three functions`}},
		{
			"an invalid Self",
			tops{{Name: "web", Strategy: src, Self: "me", Connect: connect, Disconnect: connect, ListNodes: listNodes}},
			[]string{`topology "web": Self: transport: node "me": missing port in address; want host:port or name@host:port`},
		},
		{
			"several mistakes",
			tops{{Name: "web"}, {Name: "db", Strategy: &wrong{}, Connect: connect}},
			[]string{`topology "web" has no Strategy`, `topology "db": strategy *rules_test.wrong: Port is 0`, `topology "db": Disconnect is nil`},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := cluster.Start(t.Context(), tt.topologies, cluster.WithTransport(tr))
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
	tr := (*memory.Transport)(nil)
	for _, tt := range []struct {
		name string
		opts opts
		want []string
	}{
		{"a negative grace", opts{cluster.WithRemoveGrace(-time.Second)}, []string{"cluster: WithRemoveGrace(-1s): want at least 1ms, such as 5*time.Second"}},
		{"a grace without a unit", opts{cluster.WithRemoveGrace(30)}, []string{"cluster: WithRemoveGrace(30ns): want at least 1ms, such as 5*time.Second"}},
		{"zeros", opts{cluster.WithHintTTL(0), cluster.WithConnectTimeout(0)}, []string{"cluster: WithHintTTL(0s): want", "cluster: WithConnectTimeout(0s): want"}},
		{"a nil transport", opts{cluster.WithTransport(tr)}, []string{"the argument of WithTransport is a nil *memory.Transport; leave it out for the default"}},
		{"a transport and a mesh", opts{cluster.WithTransport(&fakeAgreement{}), cluster.WithMesh(mesh.Config{})}, []string{"cluster: both WithTransport and WithMesh are given; use one of them"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := cluster.Start(t.Context(), []cluster.Topology{{Name: "web"}}, tt.opts...)
			wantLines(t, err, append(tt.want, `topology "web" has no Strategy`))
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
		{"no secret", "", "", "", []string{"CLUSTER_SECRET is not set", "openssl rand -base64 32"}},
		{"only commas", " , ", "", "", []string{"CLUSTER_SECRET is not set"}},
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

func TestSecretsFromEnvironment(t *testing.T) {
	for value, want := range map[string]string{
		"": "[]", " , ": "[]", "one with spaces\n": `["one with spaces"]`, " new, old,": `["new" "old"]`,
	} {
		t.Setenv("CLUSTER_SECRET", value)
		got, err := cluster.SecretsFromEnvironment()
		if fmt.Sprintf("%q", got) != want || (err == nil) != (len(got) > 0) {
			t.Errorf("%q: %q and %v, want %s", value, got, err, want)
		}
	}
}

// TestAMeshFromTheEnvironment also checks that a node that stops is reported as having left.
func TestAMeshFromTheEnvironment(t *testing.T) {
	t.Setenv("CLUSTER_SECRET", goodSecret+", another one of sixteen bytes")
	t.Setenv("CLUSTER_BIND", "127.0.0.1:0")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	start := func(h hosts) *cluster.Supervisor {
		w := &world{T: t, log: &buffer{}}
		w.start([]cluster.Topology{{Name: "web", Strategy: h}}, cluster.WithTransport(nil))
		return w.sup
	}
	a := start(nil)
	b := start(hosts{a.Mesh().Self()})
	events := a.Events(ctx)
	must(t, errors.Join(a.WaitNodes(ctx, 1), b.WaitNodes(ctx, 1)))
	b.Stop()
	must(t, b.Wait())
	for e := range events {
		if e, ok := e.(cluster.NodeDisconnected); ok {
			if !errors.Is(e.Cause, cluster.ErrLeft) {
				t.Errorf("the stop is reported as %v, want %v", e.Cause, cluster.ErrLeft)
			}
			return
		}
	}
	t.Errorf("no event reports that the node left: %v", ctx.Err())
}

func TestNoMeshWhereNoneIsNeeded(t *testing.T) {
	t.Setenv("CLUSTER_SECRET", "")
	w := &world{T: t, log: &buffer{}}
	w.start([]cluster.Topology{(&functions{}).topology("web", hosts{})}, cluster.WithTransport(nil))
	if m := w.sup.Mesh(); m.Self() != "" {
		t.Errorf("Mesh is %v", m.Self())
	}
	err := w.sup.Apply([]cluster.Topology{{Name: "new", Strategy: hosts{}}})
	wantLines(t, err, []string{`topology "new" has no Transport`})
}
