package cluster_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/strategy/hostsfile"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestADeadPeerInAFileIsLoggedAsSoonAsInAStaticList(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "hosts")
	testutil.Must(t, os.WriteFile(path, []byte("me:1\na:1\n"), 0o600))

	for name, s := range map[string]cluster.Strategy{
		"static":    static.Strategy{Hosts: []string{"me:1", "a:1"}},
		"hostsfile": hostsfile.Strategy{Path: path},
	} {
		runInWorld(t, name, nil, func(w *world) {
			var dead atomic.Bool
			f := &functions{before: func(op string) error {
				if op == "Connect" && dead.Load() {
					return errSource
				}
				return nil
			}}
			top := f.topology("x", s)
			top.Self = "me:1"
			w.start([]cluster.Topology{top}, inside.WithTransport(nil))
			time.Sleep(time.Minute)

			dead.Store(true)
			testutil.Must(w, f.set("Disconnect", "a:1", false))
			time.Sleep(15 * time.Second)
			w.wantLogged("soon after the death", map[string]int{warning: 1})
		})
	}
}

func TestASelfThatTheListNamesByAnotherLocalAddressIsLogged(t *testing.T) {
	t.Parallel()
	hostname, err := os.Hostname()
	testutil.Must(t, err)
	thisHost, err := transport.ParseNodeWithPort(hostname, 9004)
	if err != nil { // not every system has a valid host name
		thisHost = "localhost:9004"
	}

	for name, tt := range map[string]struct {
		self        cluster.Node
		answer      cluster.Answer
		connect     error
		soon, later int // how many warnings there are
	}{
		"a complete list":    {self: "localhost:9004", answer: list("127.0.0.1:9004", "127.0.0.1:9005"), soon: 1, later: 1},
		"localhost":          {self: "127.0.0.1:9004", answer: list("localhost:9004"), soon: 1, later: 1},
		"this host's name":   {self: "me:9004", answer: list(thisHost), soon: 1, later: 1},
		"seeds":              {self: "localhost:9004", answer: hint("[::1]:9004"), later: 1},
		"another port":       {self: "localhost:9004", answer: hint("127.0.0.1:9005")},
		"another host":       {self: "localhost:9004", answer: hint("other.test:9004")},
		"Self is listed too": {self: "127.0.0.2:9004", answer: list("127.0.0.1:9004", "127.0.0.2:9004")},
		"Connect notices":    {self: "localhost:9004", answer: list("127.0.0.1:9004", "127.0.0.1:9005"), connect: transport.ErrSelf},
	} {
		runInWorld(t, name, nil, func(w *world) {
			src := newSource()
			top := new(functions).topology("x", src)
			top.Self = tt.self
			if tt.connect != nil {
				top.Connect = func(context.Context, cluster.Node) error { return tt.connect }
			}
			w.start([]cluster.Topology{top}, inside.WithTransport(nil))
			src.report(tt.answer)

			line := "topology=x self=" + string(tt.self)
			time.Sleep(time.Second)
			w.wantLogged("soon", map[string]int{line: tt.soon})
			time.Sleep(5 * time.Minute)
			w.wantLogged("later", map[string]int{line: tt.later})
		})
	}
}

func TestAJoiningNodeSaysThatTheOthersHaveAnotherClusterName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := clustertest.NewNetwork(t)
		topologies := []cluster.Topology{{Name: "web", Strategy: static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2"}}}}
		other, err := cluster.Start(topologies, cluster.WithMesh(network.Host("10.0.0.1", mesh.Config{Cluster: "web"})), quiet())
		testutil.Must(t, err)
		defer other.Stop()

		var log testutil.Buffer
		sup, err := cluster.Start(topologies, cluster.WithMesh(network.Host("10.0.0.2", mesh.Config{Cluster: "wbe"})),
			cluster.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		testutil.Must(t, err)
		defer sup.Stop()
		time.Sleep(time.Minute)

		for line := range strings.Lines(log.String()) {
			if testutil.Has(line, "reason=joining … 10.0.0.1:4370 … CLUSTER_NAME") {
				return
			}
		}
		t.Errorf("no line about joining names CLUSTER_NAME:\n%s", &log)
	})
}
