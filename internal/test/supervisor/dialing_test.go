package supervisor_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/diagnostics"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/testkit/faketransport"
	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/status"
)

// The rules about which nodes are dialed when, and which are disconnected.

func TestRule04_AWantedNodeIsDialedForever(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		tr := &DialRecorder{Transport: w.Me}
		src := w.StartOne(inside.WithTransport(tr))
		src.Report(List("a:1"))
		const day = 24 * time.Hour
		time.Sleep(day)
		dials := tr.Since(time.Time{}, "a:1")
		for i := 1; i < len(dials); i++ {
			if d := dials[i].Sub(dials[i-1]); d > RetryInterval || i == 1 && d > 100*time.Millisecond {
				w.Errorf("%s between attempts %d and %d", d, i, i+1)
			}
		}
		if most := int(day/RetryInterval) + 10; len(dials) > most {
			w.Errorf("%d attempts in a day, more than %d", len(dials), most)
		}
		w.Join("a:1")
		time.Sleep(RetryInterval)
		w.WantLinked("after a day", "a:1")
	})
}

func TestALostNodeIsDialedImmediately(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		lived  time.Duration
		lose   func(w *World)
		within time.Duration
	}{
		{name: "lost", lived: 50 * time.Second, lose: func(w *World) { w.Net.Break("me:1", "a:1") }, within: 0},
		{name: "restarted", lived: 50 * time.Second, lose: func(w *World) { w.Net.Transport("a:1").Crash(); w.Join("a:1") }, within: 0},
		{
			name: "a link that breaks again and again", lived: 10 * time.Millisecond,
			lose:   func(w *World) { w.Net.Break("me:1", "a:1") },
			within: 100 * time.Millisecond,
		},
	} {
		RunInWorld(t, tt.name, Nodes("a:1"), func(w *World) {
			tr := &DialRecorder{Transport: w.Me, Delay: time.Nanosecond} // so that no dial ends in the middle of a restart
			src := w.StartOne(inside.WithTransport(tr))
			src.Report(List("a:1"))
			time.Sleep(tt.lived)
			lost := time.Now()
			tt.lose(w)
			time.Sleep(time.Second)
			if at := tr.Since(lost, "a:1"); len(at) != 1 || at[0].Sub(lost) > tt.within {
				w.Errorf("lost at %s and dialed at %s, want one attempt within %s", lost, at, tt.within)
			}
		})
	}
}

// A flapping transport loses each link some time after Connect.
type flapping struct {
	*DialRecorder

	net   *faketransport.Network
	after time.Duration
}

func (f *flapping) Connect(ctx context.Context, n cluster.Node) error {
	err := f.DialRecorder.Connect(ctx, n)
	if f.after == 0 {
		f.net.Break(f.Self(), n)
	} else {
		time.AfterFunc(f.after, func() { f.net.Break(f.Self(), n) })
	}
	return err
}

func TestAFlappingLinkCausesNoBusyLoop(t *testing.T) {
	t.Parallel()
	for _, after := range []time.Duration{0, 10 * time.Millisecond} {
		RunInWorld(t, after.String(), Nodes("a:1"), func(w *World) {
			tr := &flapping{&DialRecorder{Transport: w.Me}, w.Net, after}
			src := w.StartOne(inside.WithTransport(tr))
			src.Report(List("a:1"))
			time.Sleep(time.Hour)
			if n, most := len(tr.Since(time.Time{}, "a:1")), int(time.Hour/MaxBackoff*4); n > most {
				w.Errorf("links break %s after Connect: %d attempts in an hour, more than %d", after, n, most)
			}
		})
	}
}

// A node is dialed as soon as peers report it, and then frequently while it is unreachable.
func TestANodeThatPeersReportIsDialedImmediately(t *testing.T) {
	InWorld(t, Nodes("a:1"), func(w *World) {
		tr := &DialRecorder{Transport: w.Me}
		src := w.StartOne(inside.WithTransport(tr))
		src.Report(List("a:1", "b:1"))
		time.Sleep(time.Hour)
		back := func() time.Time {
			w.Join("b:1")
			w.Link("b:1", "a:1")
			synctest.Wait()
			return time.Now()
		}
		back()
		w.WantLinked("reported back", "a:1", "b:1")
		w.Net.Transport("b:1").Crash()
		w.Net.Cut("me:1", "b:1")
		time.Sleep(time.Hour)
		began := back()
		time.Sleep(time.Minute)
		if at := tr.Since(began, "b:1"); len(at) < 60 || !at[0].Equal(began) {
			w.Errorf("reported at %s and dialed at %s; want an attempt immediately, and one every second", began, at)
		}
		w.Net.Heal()
		time.Sleep(3 * time.Second) // an attempt every second, and time for its link to settle
		w.WantLinked("healed", "a:1", "b:1")
		time.Sleep(time.Minute)
		testutil.Must(w, w.Net.Transport("b:1").Announce(linkapi.Announcement{RefuseLinks: true}))
		w.Net.Break("b:1", "me:1")
		refused := time.Now()
		time.Sleep(10*MaxBackoff - time.Second)
		if n := len(tr.Since(refused, "b:1")); n != 10 {
			w.Errorf("a node that refuses this one was dialed %d times in 5 minutes, want once and then every %s", n, MaxBackoff)
		}
	})
}

// The rule also holds for many bad nodes.
func TestRule05_OneBadNodeNeverDelaysTheOthers(t *testing.T) {
	InWorld(t, Nodes("a:1", "b:1"), func(w *World) {
		var all []cluster.Node
		for i := range 600 {
			n := cluster.Node(fmt.Sprintf("hangs%d:1", i))
			w.Net.Hang(n)
			all = append(all, n)
		}
		src := w.StartOne()
		src.Report(List(append(all, "a:1")...))
		w.WantLinked("a good node among them", "a:1")
		time.Sleep(12 * time.Second) // so that half of all attempts are retries
		src.Report(List(append(all, "a:1", "b:1")...))
		w.WantLinked("one that is listed later", "a:1", "b:1")
		w.Net.Break("me:1", "a:1")
		w.WantLinked("one that is lost", "a:1", "b:1")
	})
}

// A source that hangs is reported within a minute, and its nodes stay linked.
func TestRule05_ASourceThatHangs(t *testing.T) {
	t.Parallel()
	for name, strategy := range map[string]func(release chan struct{}) cluster.Strategy{
		"a strategy": func(chan struct{}) cluster.Strategy { return NewSource() },
		"a lookup": func(release chan struct{}) cluster.Strategy {
			return cluster.Poll(time.Minute, func(context.Context, cluster.Node) ([]cluster.Node, error) {
				<-release
				return Nodes("a:1"), nil
			})
		},
	} {
		RunInWorld(t, name, Nodes("a:1"), func(w *World) {
			w.Start([]cluster.Topology{{Name: "web", Strategy: Hosts{"a:1"}}}, w.UseFunctions(w.Me))
			synctest.Wait()
			release := make(chan struct{})
			defer close(release)
			w.Set(cluster.Topology{Name: "web", Strategy: strategy(release)})
			time.Sleep(time.Minute)
			st := layer.CoreOf(w.Sup).Status().TopologyDetails[0]
			if st.State != status.SourceFailing || st.FailingSince.IsZero() || st.LastError == "" {
				w.Errorf("after a minute: %+v", st)
			}
			time.Sleep(time.Hour)
			w.WantLinked("after an hour", "a:1")
			w.WantLogged("after an hour", map[string]int{Warning: 1})
		})
	}
}

func TestRule06_ANodeIsDisconnectedOnlyWhenNoTopologyWantsIt(t *testing.T) {
	InWorld(t, Nodes("a:1", "b:1", "c:1", "in:1"), func(w *World) {
		x, y := NewSource(), NewSource()
		w.Start([]cluster.Topology{{Name: "x", Strategy: x}, {Name: "y", Strategy: y}}, w.UseFunctions(w.Me))
		x.Report(List("a:1", "b:1", "c:1"))
		y.Report(cluster.Answer{Nodes: Nodes("a:1"), Unready: Nodes("c:1"), Complete: true})
		w.Link("in:1", "me:1")
		time.Sleep(ListInterval)
		w.WantLinked("both want a:1", "a:1", "b:1", "c:1", "in:1")
		x.KeepOnly()
		w.WantLinked("y wants a:1 and keeps c:1", "a:1", "c:1", "in:1")
		y.KeepOnly()
		w.WantLinked("in:1 has dialed, and no topology has ever listed it", "in:1")
	})
}

// A dial may succeed after the last topology has delisted the node.
func TestANodeThatIsDelistedWhileItIsDialedIsDisconnected(t *testing.T) {
	InWorld(t, Nodes("a:1"), func(w *World) {
		src := w.StartOne(w.UseFunctions(&DialRecorder{Transport: w.Me, Delay: time.Second}), cluster.WithRemoveGrace(-1))
		src.Report(List("a:1"), List())
		time.Sleep(time.Minute)
		w.WantLinked("after the attempt")
	})
}

func TestRule09_ANodeNeverLinksToItself(t *testing.T) {
	InWorld(t, Nodes("a:1", "b:1"), func(w *World) {
		w.Net.Name("myself:1", "me:1")
		w.Net.Name("web:1", "me:1", "a:1")
		tr := &DialRecorder{Transport: w.Me}
		src := w.StartOne(inside.WithTransport(tr))
		events := w.Sup.Events(w.Context())
		src.Report(List("me:1", "other-name@me:1", "myself:1", "web:1"))
		time.Sleep(time.Hour)
		w.WantEvents("dialing itself is not a failure", events, cluster.Event{Kind: cluster.CurrentLinks},
			cluster.Event{Kind: cluster.NodeConnected, Node: "a:1", Topology: "test"})
		if n := len(tr.Since(time.Time{}, "me:1")) + len(tr.Since(time.Time{}, "other-name@me:1")); n > 0 {
			w.Errorf("dialed itself %d times", n)
		}
		w.Net.Name("myself:1", "b:1")
		time.Sleep(MaxBackoff)
		w.WantLinked("a name that led here may lead to another node later", "a:1", "b:1")
	})
}

func TestRule09_TheMeshRecognizesItselfByAnyName(t *testing.T) {
	InFleet(t, 1, func(f *Fleet) {
		f.Net.SetName("web", "10.0.0.1")
		f.Net.Balance("10.2.0.1", "10.0.0.1")
		f.Tell(List("web:4370", "10.1.0.1:4370", "10.2.0.1:4370"), 1)
		time.Sleep(time.Minute)

		wantCluster(f, "all names lead to itself", 1)
		if log := f.Node(1).Logs.String(); strings.Contains(log, "node connected") || strings.Contains(log, "error=") {
			f.Errorf("want no link and no failed dial:\n%s", log)
		}
	})
}

func TestAConnectThatTimedOutGetsMoreTime(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		timeouts := make(chan time.Duration, 100)
		top := (&Functions{}).Topology("test", Hosts{"a:1"})
		top.Connect = func(ctx context.Context, _ cluster.Node) error {
			deadline, _ := ctx.Deadline()
			timeouts <- time.Until(deadline)
			return SlowCall(ctx, time.Hour)
		}
		began := time.Now()
		w.Start([]cluster.Topology{top})
		for _, seconds := range []int{5, 10, 20, 40, 40, 40, 40} {
			if got := <-timeouts; got != time.Duration(seconds)*time.Second {
				w.Errorf("got %s, want %ds", got, seconds)
			}
		}
		if pauses := time.Since(began) - 155*time.Second; pauses > 700*time.Millisecond {
			w.Errorf("paused for %s, want no pause after a long attempt", pauses)
		}
	})
}

func TestALinkMustLastASecondToBeDialedImmediately(t *testing.T) {
	t.Parallel()
	for lasted, want := range map[time.Duration][]cluster.Node{time.Second - 1: nil, time.Second: Nodes("a:1")} {
		RunInWorld(t, lasted.String(), Nodes("a:1"), func(w *World) {
			w.StartOne().Report(List("a:1"))
			time.Sleep(lasted)
			w.Net.Break("me:1", "a:1")
			w.WantLinked("right after the loss", want...)
		})
	}
}

func TestAReportedNodeIsDialedWhileItsReporterIsLinked(t *testing.T) {
	InWorld(t, Nodes("a:1", "b:1"), func(w *World) {
		w.Link("a:1", "b:1")
		w.Net.Cut("me:1", "b:1")
		tr := &DialRecorder{Transport: w.Me}
		w.StartOne(inside.WithTransport(tr)).Report(List("a:1"))
		dialsInAMinute := func() int {
			began := time.Now()
			time.Sleep(time.Minute)
			return len(tr.Since(began, "b:1"))
		}

		time.Sleep(2 * ForgetAfter)
		if dialsInAMinute() == 0 {
			w.Error("it is no longer dialed")
		}
		w.Net.Transport("a:1").Crash()
		time.Sleep(time.Second)
		if n := dialsInAMinute(); n > 0 {
			w.Errorf("it was dialed %d times after the reporter's crash", n)
		}
	})
}

// These tests check which peers a name stands for, and what happens when they are delisted
// or lost.

func TestALostPeerIsRemembered(t *testing.T) {
	t.Parallel()
	crash := func(w *World, _ *Source) { w.Net.Transport("a:1").Crash() }
	for _, tt := range []struct {
		name string
		lose func(*World, *Source)
		away time.Duration
		want []cluster.Node
	}{
		{name: "lost", lose: crash, away: ForgetAfter - MaxBackoff - 1, want: Nodes("a:1")},
		{name: "lost for too long", lose: crash, away: ForgetAfter, want: nil},
		{name: "left", lose: func(w *World, _ *Source) { _ = w.Net.Transport("a:1").Close() }, away: time.Second, want: nil},
		{
			name: "delisted",
			lose: func(w *World, s *Source) { crash(w, s); s.Report(List("seed:1", "a:1")); s.KeepOnly("seed:1") },
			away: time.Second, want: nil,
		},
	} {
		RunInWorld(t, tt.name, Nodes("seed:1", "a:1"), func(w *World) {
			w.Link("seed:1", "a:1")
			src := w.StartOne()
			src.Report(List("seed:1"))
			w.Net.Transport("seed:1").Crash()
			time.Sleep(2 * ForgetAfter)
			tt.lose(w, src)
			time.Sleep(tt.away)
			if tt.want != nil {
				w.WantListing("a:1", diagnostics.Remembered)
			} else {
				w.WantListing("a:1", "")
			}

			w.Join("a:1")
			time.Sleep(MaxBackoff)
			w.WantLinked("back", tt.want...)
			if left := layer.CoreOf(w.Sup).Status().Reported; len(left) > len(tt.want) ||
				len(left) > 0 && left[0].Listing == diagnostics.Remembered {
				w.Errorf("still remembered: %+v", left)
			}
		})
	}
}

func TestALostPeerThatAnAliasListsAsUnreadyIsNotDialed(t *testing.T) {
	InWorld(t, Nodes("a:1"), func(w *World) {
		w.Net.Name("pod:1", "a:1")
		w.StartOne().Report(List("pod:1"), cluster.Answer{Unready: Nodes("pod:1")})
		w.Net.Break("me:1", "a:1")
		time.Sleep(time.Minute)
		w.WantLinked("after a loss")
	})
}

func TestRule02_TheAddressOfABalancerChanges(t *testing.T) {
	InFleet(t, 4, func(f *Fleet) {
		for i := 1; i <= 2; i++ {
			f.Net.Balance(fmt.Sprint("10.2.0.", i), "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4")
		}
		f.List("10.2.0", 1)
		f.Net.Balance("10.2.0.2", "10.0.0.1")
		f.List("10.2.0", 2)
		f.WantLinks("after the grace", 3, 3, 3, 3)
	})
}

// Only a failed dial of the peer's own address shows that a lost link was a crash.
func TestCrashIsNoticedIfAnAliasListsThePeerAsUnready(t *testing.T) {
	InFleet(t, 3, func(f *Fleet) {
		f.List("10.1.0", 1, 2, 3)
		f.Tell(cluster.Answer{Nodes: Nodes("10.1.0.1:4370", "10.1.0.2:4370"), Unready: Nodes("10.1.0.3:4370"), Complete: true}, 1, 2, 3)
		time.Sleep(time.Second)

		f.Node(3).Host.Crash()
		time.Sleep(500 * time.Millisecond)
		if members := f.Node(1).Sup.Members(); members.Len() != 2 {
			f.Errorf("the members are %v; want the two that still run", members.All())
		}
	})
}

// Nodes that dial at the same moments take turns at the balancer, so each may reach only itself.
func TestTwoNodesBehindARoundRobinBalancerMeetSoon(t *testing.T) {
	InFleet(t, 2, func(f *Fleet) {
		f.Net.Delay(500 * time.Microsecond)
		f.Net.Balance("10.2.0.1", "10.0.0.1", "10.0.0.2")
		for _, n := range f.Instances {
			n.Source.Report(List("10.2.0.1:4370"))
			time.Sleep(100 * time.Microsecond)
		}
		time.Sleep(15 * time.Second)
		f.WantLinks("after 15 seconds", 1, 1)
	})
}

// The rules also hold for nodes that a strategy lists by a name other than their address.

func TestRule12_AListedHostNameDelaysNoDelisting(t *testing.T) {
	InWorld(t, Nodes("a:1", "b:1"), func(w *World) {
		w.Net.Name("web:1", "a:1")
		src := w.StartOwn()
		src.Report(List("web:1"))
		time.Sleep(time.Hour)
		src.Report(List("web:1", "b:1"))
		src.KeepOnly("web:1")
		w.WantLinked("web:1 doesn't lead to it", "a:1")
	})
}

// Only a dial shows that the listed name leads to the new link, and that dial must not
// wait for the backoff.
func TestWaitConvergedWhenALateNodeDials(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		w.Net.Name("db:1", "a:1")
		w.StartOne().Report(List("db:1"))
		time.Sleep(time.Hour)
		w.Join("a:1")
		w.Link("a:1", "me:1")
		testutil.Must(w, w.Converged(time.Millisecond))
	})
}

func TestWaitConvergedWaitsForAllNodesOfAName(t *testing.T) {
	InWorld(t, Nodes("a:1"), func(w *World) {
		w.Net.Name("web:1", "me:1", "a:1", "b:1")
		w.StartOne().Report(List("web:1"))
		time.Sleep(time.Hour)
		w.WantMissing("one is down", "web:1")
		w.Join("b:1")
		w.Link("b:1", "me:1")
		testutil.Must(w, w.Converged(time.Millisecond))
	})
}

func TestStatusDoesNotCallListedNodesReported(t *testing.T) {
	InWorld(t, Nodes("a:1", "web@b:1", "c:1"), func(w *World) {
		w.Net.Name("db:1", "a:1")
		w.Link("a:1", "b:1")
		w.Link("a:1", "c:1")
		w.StartOne().Report(List("db:1", "web@b:1"))
		if got := layer.CoreOf(w.Sup).Status().Reported; len(got) != 1 || got[0].Node != "c:1" {
			w.Errorf("got %+v, want only c:1", got)
		}
	})
}
