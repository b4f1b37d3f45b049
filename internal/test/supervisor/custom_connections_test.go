package supervisor_test

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/layer"
	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestFunctionsAreATransport(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		x, y := &Functions{}, &Functions{}
		src := NewSource()
		top := x.Topology("x", src)
		top.Self = "ME:1"
		w.Start([]cluster.Topology{top, y.Topology("y", Hosts{"a:1"})}, inside.WithTransport(nil))
		src.Report(List("a:1", "b:1", "me:1"))
		if got := Linked(w.Sup); !slices.Equal(x.Nodes(), Nodes("a:1", "b:1")) || !slices.Equal(got, x.Nodes()) {
			w.Errorf("linked with %v, and the status has %v; want a:1 and b:1", x.Nodes(), got)
		}
		src.KeepOnly("b:1")
		w.WantPool(x, "b:1") // although y lists a:1
		w.Set(y.Topology("y", Hosts{"c:1"}))
		time.Sleep(RemoveGrace + 2*time.Second)
		if !slices.Equal(x.Nodes(), Nodes("b:1")) || !slices.Equal(y.Nodes(), Nodes("c:1")) {
			w.Errorf("linked with %v and %v, want b:1 and c:1", x.Nodes(), y.Nodes())
		}
		testutil.Must(w, x.Set("", "b:1", false)) // the link is lost silently
		synctest.Sleep(5 * time.Second)
		if !slices.Equal(x.Nodes(), Nodes("b:1")) {
			w.Errorf("linked with %v, want b:1 relinked after the next list", x.Nodes())
		}
	})
}

// Such a node connects to itself, and then counts as two members.
func TestASelfThatTheListSpellsDifferentlyIsLogged(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		self        cluster.Node
		first, then cluster.Answer
		want        int
	}{
		"another spelling":  {self: "localhost:1", first: List("127.0.0.1:1"), then: List("127.0.0.1:1", "a:1"), want: 1},
		"listed late":       {self: "me:1", first: List("a:1"), then: List("a:1", "me:1"), want: 0},
		"no longer listed":  {self: "me:1", first: List("a:1", "me:1"), then: List("a:1"), want: 0},
		"a list of seeds":   {self: "me:1", first: Hint("a:1"), then: Hint("a:1"), want: 0},
		"a pool of servers": {self: "", first: List("a:1"), then: List("a:1"), want: 0},
	} {
		RunInWorld(t, name, nil, func(w *World) {
			src := NewSource()
			top := new(Functions).Topology("x", src)
			top.Self = tt.self
			w.Start([]cluster.Topology{top}, inside.WithTransport(nil))
			src.Report(tt.first)
			for range 4 {
				time.Sleep(40 * time.Second)
				src.Report(tt.then)
			}
			w.WantLogged("later", map[string]int{Warning: tt.want, "self=" + string(tt.self): tt.want})
		})
	}
}

// ListNodes may return after a Connect or Disconnect that it didn't see.
func TestAnOldListChangesNothing(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		f := &Functions{Slow: time.Second}
		src := NewSource()
		w.Start([]cluster.Topology{f.Topology("test", src)}, inside.WithTransport(nil), cluster.WithRemoveGrace(-1))
		events := w.Sup.Events(w.Context())
		time.Sleep(100 * time.Millisecond)
		src.Report(List("a:1")) // while the first list is in flight
		time.Sleep(time.Minute)
		w.WantEvents("linked once", events, cluster.Event{Kind: cluster.CurrentLinks},
			cluster.Event{Kind: cluster.NodeConnected, Node: "a:1", Topology: "test", OwnConnection: true})
		time.Sleep(4500 * time.Millisecond) // while another list is in flight
		src.Report(List())
		time.Sleep(time.Minute)
		if got := Linked(w.Sup); len(got) > 0 {
			w.Errorf("linked with %v after Disconnect", got)
		}
	})
}

func TestAListThatFails(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		var failing atomic.Bool
		f := &Functions{Before: func(op string) error {
			if op == "ListNodes" && failing.Load() {
				return errors.New("can't list")
			}
			return nil
		}}
		w.Start([]cluster.Topology{f.Topology("test", Hosts{"a:1"})}, inside.WithTransport(nil))
		time.Sleep(time.Minute)
		failing.Store(true)
		time.Sleep(time.Minute)
		if st := layer.CoreOf(w.Sup).Status().TopologyDetails[0]; st.ListError != "can't list" || !st.NodeDetails[0].Linked {
			w.Errorf("the links stay as they were, and the status says why: %+v", st)
		}
		w.WantLogged("while it fails", map[string]int{Warning: 1})
		failing.Store(false)
		time.Sleep(time.Minute)
		if st := layer.CoreOf(w.Sup).Status().TopologyDetails[0]; st.ListError != "" {
			w.Errorf("it works again: %+v", st)
		}
	})
}

// A panic or runtime.Goexit is treated like any other error.
func TestFunctionsThatPanicOrExit(t *testing.T) {
	t.Parallel()
	for name, instead := range map[string]func(){"panic": func() { panic("test panic") }, "Goexit": runtime.Goexit} {
		for _, op := range []string{"Connect", "Disconnect", "ListNodes"} {
			RunInWorld(t, op+" "+name, nil, func(w *World) {
				var left atomic.Int32
				left.Store(3)
				f := &Functions{Before: func(at string) error {
					if at == op && left.Add(-1) >= 0 {
						instead()
					}
					return nil
				}}
				src := NewSource()
				w.Start([]cluster.Topology{f.Topology("test", src)}, inside.WithTransport(nil))
				src.Report(List("a:1", "b:1"))
				time.Sleep(time.Minute)
				src.KeepOnly("b:1")
				time.Sleep(time.Minute)
				if got := Linked(w.Sup); !slices.Equal(got, Nodes("b:1")) || left.Load() >= 0 {
					w.Errorf("linked with %v, want b:1", got)
				}
			})
		}
	}
}

// If ListNodes reports a node under a different name than Connect got, Connect is
// repeated, but not in a busy loop.
func TestAListWithOtherNames(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		var connects atomic.Int32
		w.Start([]cluster.Topology{{
			Name: "names", Strategy: Hosts{"db@a:1"},
			Connect:    func(context.Context, cluster.Node) error { connects.Add(1); return nil },
			Disconnect: func(context.Context, cluster.Node) error { return nil },
			ListNodes:  func(context.Context) ([]cluster.Node, error) { return Nodes("a:1"), nil },
		}})
		time.Sleep(time.Hour)
		if n, most := int(connects.Load()), int(time.Hour/MaxBackoff*4); n > most {
			w.Errorf("%d calls of Connect in an hour, more than %d", n, most)
		}
	})
}

// This Connect returns nil because it still has a connection, which ListNodes leaves out because it is dead.
func TestConnectThatKeepsADeadConnection(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		f := &Functions{}
		top := f.Topology("web", Hosts{"a:1"})
		top.Connect = func(context.Context, cluster.Node) error { return nil }
		w.Start([]cluster.Topology{top})
		time.Sleep(time.Minute)
		if !testutil.Has(w.Logs.String(), Warning+" … a:1 … replace a dead connection") {
			w.Errorf("no warning names the likeliest cause:\n%s", w.Logs)
		}
	})
}

// In one supervisor without a mesh, the back ends would be members, and would let this node start a cluster alone.
func TestBackEndsInASupervisorOfTheirOwn(t *testing.T) {
	t.Setenv("LIBCLUSTER_BOOTSTRAP_EXPECT", "2")
	synctest.Test(t, func(t *testing.T) {
		start := func(top cluster.Topology) *cluster.Supervisor {
			sup, err := cluster.Start([]cluster.Topology{top}, Quiet())
			testutil.Must(t, err)
			t.Cleanup(sup.Stop)
			return sup
		}
		peers, databases := (&Functions{}).Topology("peers", Hosts{"self:1"}), &Functions{}
		peers.Self = "self:1"
		sup := start(peers)
		start(databases.Topology("databases", Hosts{"db:1"}))

		time.Sleep(time.Minute)
		if members := sup.Members(); members.Len() != 1 || members.Self().State == cluster.Ready {
			t.Errorf("the members are %+v; want only this node, which waits for a second one", members.All())
		}
		if got := databases.Nodes(); !slices.Equal(got, Nodes("db:1")) {
			t.Errorf("connected to %v; want the database", got)
		}
	})
}

func TestSetTopologyOfOtherFunctions(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		old, latest := &Functions{}, &Functions{Linked: map[cluster.Node]bool{"a:1": true}}
		src := NewSource()
		w.Start([]cluster.Topology{old.Topology("web", src)})
		src.Report(List("a:1"))
		w.Set(latest.Topology("web", src))
		src.KeepOnly()
		if len(old.Nodes()) != 1 || len(latest.Nodes()) != 0 {
			w.Errorf("the old functions list %v and the latest %v; want the latest Disconnect called", old.Nodes(), latest.Nodes())
		}
	})
}

func TestSetTopologyFillsANewPoolAtOnce(t *testing.T) {
	for name, slow := range map[string]time.Duration{"between two lists": 0, "during a list": time.Second} {
		RunInWorld(t, name, nil, func(w *World) {
			topologyOf := func(f *Functions) cluster.Topology {
				top := f.Topology("web", Hosts{"a:1"})
				top.ListInterval = time.Minute
				return top
			}
			old, latest := &Functions{Slow: slow, Linked: map[cluster.Node]bool{"a:1": true}}, &Functions{}
			w.Start([]cluster.Topology{topologyOf(old)})
			time.Sleep(time.Minute + slow + 500*time.Millisecond) // the second call of ListNodes has just begun

			w.Set(topologyOf(latest))
			time.Sleep(2 * time.Second)
			if got := latest.Nodes(); !slices.Equal(got, Nodes("a:1")) {
				w.Errorf("the new pool has %v; want a:1", got)
			}
		})
	}
}

// The failing source may be the only one that lists the running nodes.
func TestAPoolDoesNotStartAloneWhileTheSourceOfAnotherFails(t *testing.T) {
	for name, repair := range map[string]func(*World, *Source){
		"the source recovers":     func(_ *World, src *Source) { src.Report(List("a:1")) },
		"its topology is removed": func(w *World, _ *Source) { testutil.Must(w, w.Sup.RemoveTopology("real")) },
		"the other finds a peer":  func(w *World, _ *Source) { w.Set(new(Functions).Topology("extra", Hosts{"a:1"})) },
	} {
		RunInWorld(t, name, nil, func(w *World) {
			f, src := &Functions{}, NewSource()
			w.Start([]cluster.Topology{f.Topology("real", src), f.Topology("extra", Hosts{})}, inside.WithTransport(nil))
			src.Report(cluster.Answer{Err: errors.New("the registry is down")})
			err := w.Sup.WaitReady(testutil.Within(w, time.Minute))
			if err == nil || !testutil.Has(err.Error(), `"real"`) {
				w.Fatalf("got %v; want the node to wait for the failing topology", err)
			}

			repair(w, src)
			testutil.Must(w, w.Sup.WaitReady(testutil.Within(w, time.Second)))
		})
	}
}

func TestWaitingNodeNamesTheSourceThatStillFails(t *testing.T) {
	for name, repair := range map[string]func(*World, *Source){
		"the other recovers":   func(_ *World, src *Source) { src.Report(List()) },
		"the other is removed": func(w *World, _ *Source) { testutil.Must(w, w.Sup.RemoveTopology("repaired")) },
	} {
		RunInWorld(t, name, nil, func(w *World) {
			f, failing, repaired := &Functions{}, NewSource(), NewSource()
			topologies := []cluster.Topology{f.Topology("repaired", repaired), f.Topology("failing", failing)}
			w.Start(topologies, inside.WithTransport(nil))
			for _, src := range []*Source{failing, repaired} {
				src.Report(cluster.Answer{Err: errors.New("the registry is down")})
				time.Sleep(time.Minute)
			}

			repair(w, repaired)
			err := w.Sup.WaitReady(testutil.Within(w, time.Minute))
			if err == nil || !testutil.Has(err.Error(), `discovery is failing for topology "failing"`) {
				w.Fatalf("got %v; want the topology that still fails", err)
			}
		})
	}
}

func TestAListCanceledByStopIsNotAFailure(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		top := (&Functions{}).Topology("test", Hosts{})
		top.ListNodes = func(ctx context.Context) ([]cluster.Node, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		w.Start([]cluster.Topology{top})
		synctest.Wait()
		w.Sup.Stop()
		w.WantLogged("after the stop", map[string]int{Warning: 0})
	})
}

func TestRule06_TopologiesWithTheSameFunctions(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		var running, disconnects atomic.Int32
		f := &Functions{Pool: "shared", Before: func(op string) error {
			if op == "ListNodes" {
				return nil
			}
			if op == "Disconnect" {
				disconnects.Add(1)
			}
			defer running.Add(-1)
			if running.Add(1) > 1 {
				w.Error("calls for one node overlap")
			}
			time.Sleep(time.Millisecond)
			return nil
		}}
		w.Start([]cluster.Topology{f.Topology("x", Hosts{"a:1"}), f.Topology("y", Hosts{"a:1"})})
		time.Sleep(time.Minute)
		w.Set(f.Topology("x", Hosts{}), f.Topology("renamed", Hosts{"a:1"}))
		w.Remove("y")
		time.Sleep(2 * time.Minute)
		if n := disconnects.Load(); n > 0 {
			w.Errorf("a wanted node was disconnected %d times", n)
		}

		w.Set(f.Topology("x", Hosts{}), f.Topology("renamed", Hosts{}), f.Topology("bystander", Hosts{}))
		time.Sleep(time.Minute)
		w.WantPool(f)
	})
}

func TestARemovedTopologyOfAPoolRepeatsNoEvent(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		f := &Functions{Pool: "shared"}
		w.Start([]cluster.Topology{f.Topology("old", Hosts{"a:1"}), f.Topology("new", Hosts{"a:1"})})
		time.Sleep(time.Minute)
		events := w.Sup.Events(w.Context())
		<-events

		w.Remove("old")
		time.Sleep(time.Minute)
		w.Set(f.Topology("new", Hosts{"a:1", "b:1"}))
		time.Sleep(time.Minute)
		w.WantEvents("after the removal", events,
			cluster.Event{Kind: cluster.NodeConnected, Node: "b:1", Topology: "shared", OwnConnection: true})
	})
}

func TestRule06_TheTransportAndAPoolAreIndependent(t *testing.T) {
	InWorld(t, Nodes("b:1", "c:1"), func(w *World) {
		pool, y := &Functions{}, NewSource()
		x := cluster.Topology{Name: "x", Strategy: Hosts{"b:1", "c:1"}}
		w.Start([]cluster.Topology{x, pool.Topology("y", y)}, cluster.WithRemoveGrace(-1))
		y.Report(List("a:1", "b:1"), List("a:1"))
		w.WantPool(pool, "a:1")
		w.WantLinked("the pool has delisted b:1", "b:1", "c:1")
	})
}

func TestFunctionsThatReturnEarly(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		var disconnects atomic.Int32
		f, src := &Functions{Slow: 5 * time.Millisecond}, NewSource()
		top := f.Topology("test", src)
		top.Connect = func(context.Context, cluster.Node) error { return nil }
		top.Disconnect = func(_ context.Context, n cluster.Node) error {
			disconnects.Add(1)
			time.AfterFunc(2*time.Second, func() { _ = f.Set("", n, false) })
			return nil
		}
		w.Start([]cluster.Topology{top}, inside.WithTransport(nil))
		src.Report(List("a:1"))
		time.Sleep(time.Minute)
		w.WantLogged("never listed", map[string]int{Warning: 1, "node=a:1": 1})

		testutil.Must(w, f.Set("", "a:1", true)) // at last
		src.KeepOnly()
		time.Sleep(10 * time.Second)
		w.WantPool(f)
		w.WantLogged("closed gracefully", map[string]int{Warning: 1, "node=a:1": 3})
		if n := disconnects.Load(); n != 1 {
			w.Errorf("%d calls of Disconnect, want 1", n)
		}
	})
}

// A client that reconnects by itself has to be released, although ListNodes no longer has it.
func TestRule12_DisconnectIsCalledForEveryDelistedNode(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		first, then cluster.Answer
		down, shown bool // Connect fails; ListNodes has the node from the start
		calls       int32
	}{
		"it has died":                  {first: List("a:1"), then: List(), calls: 1},
		"it was never reached":         {first: List("a:1"), then: List(), down: true, calls: 1},
		"its hint has expired":         {first: Hint("a:1"), then: Hint(), calls: 1},
		"only ListNodes has shown it":  {first: cluster.Answer{Unready: Nodes("a:1")}, then: List(), shown: true, calls: 1},
		"it was only kept":             {first: cluster.Answer{Unready: Nodes("a:1")}, then: List()},
		"the source hides the unready": {first: List("a:1"), then: cluster.Answer{Complete: true, HidesUnready: true}, calls: 1},
		"the source fails":             {first: List("a:1"), then: Failure()},
	} {
		RunInWorld(t, name, nil, func(w *World) {
			var dead atomic.Bool
			var calls atomic.Int32
			dead.Store(tt.down)
			f, src := &Functions{Before: func(op string) error {
				if op == "Disconnect" {
					calls.Add(1)
				}
				if op == "Connect" && dead.Load() {
					return ErrSource
				}
				return nil
			}}, NewSource()
			testutil.Must(w, f.Set("", "a:1", tt.shown))
			w.Start([]cluster.Topology{f.Topology("test", src)})
			src.Report(tt.first)

			dead.Store(true)
			testutil.Must(w, f.Set("", "a:1", false))
			src.Report(tt.then)
			time.Sleep(time.Hour)
			if got := calls.Load(); got != tt.calls {
				w.Errorf("%d calls of Disconnect, want %d", got, tt.calls)
			}
		})
	}
}

func TestANameIsReleasedWhenTheAddressThatCoveredItIs(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		var released sync.Map
		f, src := &Functions{}, NewSource()
		top := f.Topology("test", src)
		top.Disconnect = func(_ context.Context, n cluster.Node) error {
			released.Store(n, true)
			return f.Set("", n, false)
		}
		w.Start([]cluster.Topology{top})
		src.Report(List("db@a:1"))

		src.KeepOnly("a:1")
		testutil.Must(w, f.Set("", "db@a:1", false))
		time.Sleep(time.Minute)
		src.KeepOnly()
		time.Sleep(time.Second)
		if _, ok := released.Load(cluster.Node("db@a:1")); !ok {
			w.Error("Disconnect wasn't called for the name")
		}
	})
}

func TestAPoolNextToATransportHasNoMembers(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		w.Start([]cluster.Topology{{Name: "web", Strategy: Hosts{"me:1"}}, (&Functions{}).Topology("db", Hosts{"db:1", "db:2"})})
		testutil.Must(w, w.Converged(time.Second))
		testutil.Must(w, w.Sup.WaitMembers(w.Context(), 1))

		ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
		defer cancel()
		st := layer.CoreOf(w.Sup).Status()
		if err := w.Sup.WaitMembers(ctx, 2); err == nil || len(st.Members) != 1 || len(st.LinkDetails) != 0 {
			w.Errorf("WaitMembers(2) returns %v, and the status is %+v", err, st)
		}
		if pool := st.TopologyDetails[1].NodeDetails; len(pool) != 2 || !pool[0].Linked || !pool[1].Linked {
			w.Errorf("the pool's topology has %+v", pool)
		}
	})
}

func TestANamedNodeIsReplacedAtItsAddress(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		f, src := &Functions{}, NewSource()
		w.Start([]cluster.Topology{f.Topology("test", src)})
		src.Report(List("old@a:1"), List("new@a:1"))
		time.Sleep(time.Minute)
		w.WantPool(f, "new@a:1")
		w.WantLogged("replaced", map[string]int{"cause=": 1})
	})
}

func TestRule05_OneBadEntryOfListNodes(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		f := &Functions{Linked: map[cluster.Node]bool{"no port": true}}
		w.Start([]cluster.Topology{f.Topology("test", Hosts{"a:1"})})
		time.Sleep(time.Second)
		testutil.Must(w, f.Set("", "a:1", false))
		time.Sleep(5 * time.Second)
		w.WantPool(f, "a:1", "no port")
	})
}

func TestRule09_ASelfThatIsGivenLater(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		f, src := &Functions{}, NewSource()
		top := f.Topology("test", src)
		w.Start([]cluster.Topology{top}, inside.WithTransport(nil))
		top.Self = "own:1"
		w.Set(top)
		src.Report(List("own:1", "a:1"))
		w.WantPool(f, "a:1")
		if self := layer.CoreOf(w.Sup).Status().Self; self != "own:1" {
			w.Errorf("Self is %q", self)
		}
	})
}

func TestRule06_ANodeIsListedAgainWhileItsDisconnectWaits(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		f, src := &Functions{Pool: "shared"}, NewSource()
		top := f.Topology("x", src)
		top.Disconnect = func(context.Context, cluster.Node) error {
			w.Error("a wanted node is disconnected")
			return nil
		}
		w.Start([]cluster.Topology{top}, cluster.WithRemoveGrace(-1))
		src.Report(List("old@a:1"))

		slow := top
		slow.Name, slow.Strategy = "y", Hosts{"new@a:1"}
		slow.Connect = func(_ context.Context, n cluster.Node) error {
			time.Sleep(3 * time.Second) // calls for one address take turns
			return f.Set("", n, true)
		}
		w.Set(slow)
		time.Sleep(time.Second)
		src.Report(List())
		time.Sleep(time.Second)
		src.Report(List("old@a:1"))
		time.Sleep(time.Minute)
	})
}

func TestASilentHostCostsNoHealthyConnection(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		var failed, lost atomic.Int64
		w.Start([]cluster.Topology{{
			Name: "db", Strategy: Hosts{"healthy:1", "silent:1"},
			Connect: func(ctx context.Context, n cluster.Node) error {
				if n == "healthy:1" {
					return nil
				}
				deadline, _ := ctx.Deadline()
				select {
				case <-time.After(time.Until(deadline) - 1): // a socket's deadline can fire before the context's timer
				case <-ctx.Done():
				}
				failed.Add(1)
				return errors.New("i/o timeout")
			},
			Disconnect: func(context.Context, cluster.Node) error { return nil },
			ListNodes: func(ctx context.Context) ([]cluster.Node, error) {
				select {
				case <-time.After(time.Millisecond): // the ping is answered
					return Nodes("healthy:1"), nil
				case <-ctx.Done():
					lost.Add(1)
					return nil, nil
				}
			},
		}})

		time.Sleep(3 * time.Hour)
		if failed.Load() < 200 || lost.Load() > 0 {
			w.Errorf("%d failed dials cost %d connections, want at least 200 and 0", failed.Load(), lost.Load())
		}
	})
}

func TestASlowListIsNotBlamedOnConnect(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		slowFrom := time.Now().Add(time.Minute)
		w.Start([]cluster.Topology{{
			Name: "db", Strategy: Hosts{"a:1", "b:1", "c:1"}, ListInterval: time.Minute,
			Connect:    func(context.Context, cluster.Node) error { return errors.New("refused") },
			Disconnect: func(context.Context, cluster.Node) error { return nil },
			ListNodes: func(ctx context.Context) ([]cluster.Node, error) {
				if time.Now().After(slowFrom) {
					<-ctx.Done()
				}
				return nil, ctx.Err()
			},
		}})

		time.Sleep(time.Hour)
		w.WantLogged("while ListNodes is slow", map[string]int{"call=Connect": 0})
	})
}

func TestEachCallWithOnlyCustomConnections(t *testing.T) {
	newNode := func(*testing.T) *cluster.Supervisor {
		nothing := func(context.Context, cluster.Node) error { return nil }
		return testutil.MustGet(cluster.New([]cluster.Topology{{
			Name: "test", Strategy: Hosts{"a:1", "b:1"}, Self: "a:1", Connect: nothing, Disconnect: nothing,
			ListNodes: func(context.Context) ([]cluster.Node, error) { return []cluster.Node{"b:1"}, nil },
		}}, Quiet()))
	}
	CheckWithoutMesh(t, newNode, "Owner", "Owners", "SetTopology")
}

// Such connections don't say whether a peer has joined, so no number of peers ends the wait for a dial.
func TestCustomConnectionsWaitForADeadAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := func(ctx context.Context, _ cluster.Node) error { <-ctx.Done(); return ctx.Err() }
		began := time.Now()
		sup := testutil.MustGet(cluster.Start([]cluster.Topology{{
			Name: "test", Strategy: Hosts{"a:1", "b:1", "c:1", "dead:1"}, Self: "a:1", Connect: hang, Disconnect: hang,
			ListNodes: func(context.Context) ([]cluster.Node, error) { return []cluster.Node{"b:1", "c:1"}, nil },
		}}, Quiet()))
		defer sup.Stop()

		if err := sup.WaitReady(t.Context()); err != nil || time.Since(began).Round(time.Second) != 5*time.Second {
			t.Errorf("got %v after %s; want the node to be ready after 5s", err, time.Since(began))
		}
	})
}
