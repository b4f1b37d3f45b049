package membership

import (
	"os"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
)

func (r *rig) gone(nodes ...Node) { r.source.Update(r.now, strategy.Answer{Gone: nodes}) }

// announce makes a peer report that it has removed a:1. It replaces all earlier reports.
func (r *rig) announce(remover Node) {
	r.RemovedBy = map[string][]string{"1" + remover.Addr(): {"1a:1"}}
}

// wantCancelled steps once, and checks which dials that cancels.
func (r *rig) wantCancelled(want ...Node) {
	r.Helper()
	if got := r.table.Step(r.now, r.View).Cancel; !slices.Equal(got, want) {
		r.Errorf("cancels the dials of %v, want %v", got, want)
	}
}

// wantShared checks how many removals this node announces.
func (r *rig) wantShared(want int) {
	r.Helper()
	if got := r.table.actions.Removed; len(got) != want {
		r.Errorf("shares the removals of %v, want %d", got, want)
	}
}

func TestAnAliasStandsForTheSuccessorOfItsPeer(t *testing.T) {
	r := newRig(t, "web:1")
	r.link("a:1", "web:1")
	r.want("0s", "+web:1")
	r.want("1m", "")

	r.Links = nil
	r.link("b:1", "web:1")
	r.want("0s", "+a:1")
	r.gone("web:1")
	r.want("0s", "-b:1")
}

func TestADropCancelsADialThatHangs(t *testing.T) {
	r := newRig(t, "10.0.0.1:1")
	r.want("0s", "+10.0.0.1:1")
	r.gone("10.0.0.1:1")
	r.wantCancelled() // a handshake may be about to finish

	if r.now = r.now.Add(500 * time.Millisecond); !r.table.actions.Next.Equal(r.now) {
		t.Errorf("the next step is at %s, want %s", r.table.actions.Next, r.now)
	}
	r.wantCancelled("10.0.0.1:1")
	r.wantCancelled()

	// That is no failure, so an address that is listed again has no backoff.
	r.source.Update(r.now, strategy.Answer{Nodes: []Node{"10.0.0.1:1"}})
	r.fail("10.0.0.1:1")
	r.want("0s", "+10.0.0.1:1")
	if len(r.events) > 0 {
		t.Errorf("got the events %v, want none", r.events)
	}

	r.fail("10.0.0.1:1")
	r.want("100ms", "+10.0.0.1:1")
}

func TestADropWaitsForTheLookupOfAHostName(t *testing.T) {
	r := newRig(t, "web:1")
	r.link("a:1")
	r.want("0s", "+web:1")
	r.gone("web:1")
	r.now = r.now.Add(time.Second)
	r.wantCancelled()

	r.Links[0].Names = []Node{"web:1"}
	r.succeed("web:1")
	r.want("0s", "-a:1")
}

// The warning would say "will keep trying".
func TestTheLastDialOfADroppedNameCausesNoWarning(t *testing.T) {
	r := newRig(t, "web:1")
	r.want("0s", "+web:1")
	r.gone("web:1")
	r.now = r.now.Add(5 * time.Second)
	r.fail("web:1")
	if got := r.table.Step(r.now, r.View).Unreachable; len(got) > 0 {
		t.Errorf("warns of %v", got)
	}
}

func TestADropSparesALaterNodeAtThatAddress(t *testing.T) {
	r := newRig(t, "a:1")
	r.want("0s", "+a:1")
	r.fail("a:1")
	r.want("0s", "")
	r.gone("a:1")
	r.want("1s", "")

	r.link("a:1")
	r.want("1m", "")
}

func TestHowLongAnotherNameDelaysARemoval(t *testing.T) {
	unresolved := Result{Node: "web:1", Err: os.ErrNotExist, Unresolved: true}
	for name, tt := range map[string]struct {
		other    Node
		results  []Result // of its dials; one more is under way
		instance string   // of the removed peer
		delay    string
	}{
		"a host name":                         {"web:1", nil, "1", "5s"},
		"a host name that never resolved":     {"web:1", []Result{unresolved}, "1", "30s"},
		"a host name that resolved before":    {"web:1", []Result{{Node: "web:1", Err: os.ErrClosed}, unresolved}, "1", "0s"},
		"an address":                          {"10.0.0.9:1", nil, "1", "5s"},
		"an address, and there's no instance": {"10.0.0.9:1", nil, "", "0s"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, tt.other)
			r.want("0s", "+"+string(tt.other))
			for i, result := range tt.results {
				r.Connects = []Result{result}
				r.want([]string{"100ms", "200ms"}[i], "+"+string(tt.other))
			}
			r.want("1s", "")

			r.Links = []transport.Link{{Node: "a:1", Instance: tt.instance, Since: r.now}}
			r.gone("a:1")
			r.want(tt.delay, "-a:1")
		})
	}
}

func TestARemovalIsNotSharedWhileItIsDelayed(t *testing.T) {
	r := newRig(t, "a:1", "web:1")
	r.link("a:1")
	r.Reported = r.Links
	r.want("0s", "+web:1")

	r.gone("a:1")
	r.want("1s", "")
	r.wantShared(0)
	r.want("4s", "-a:1")
	r.wantShared(1)
}

func TestARemovedPeerIsNotShownAsReported(t *testing.T) {
	r := newRig(t, "a:1")
	r.link("a:1")
	r.Reported = r.Links
	r.gone("a:1")
	r.want("0s", "-a:1")

	for _, links := range [][]transport.Link{r.Links, nil} {
		r.Links = links
		r.want("1s", "")
		if unlisted, removed := r.table.Unlisted(), r.table.Dropped(); len(unlisted) != 0 || len(removed) != 1 {
			t.Errorf("with %d links: %v are unlisted, and %v dropped", len(links), unlisted, removed)
		}
	}
}

func TestADisconnectThatTakesEffectLateHasNotFailed(t *testing.T) {
	r := newRig(t, "a:1")
	r.link("a:1")
	r.gone("a:1")
	r.want("0s", "-a:1")
	r.Disconnects = []Result{{Node: "a:1"}}
	r.want("500ms", "")
	r.wantEvents("NodeConnected")
}

func TestALostPeerThatIsStillListedIsRemembered(t *testing.T) {
	for name, remove := range map[string]func(*rig){
		"its address is dropped": func(r *rig) { r.gone("a:1") },
		"a peer removes it":      func(r *rig) { r.announce("seed:1") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, "seed:1", "web:1")
			r.link("seed:1")
			r.link("a:1", "web:1")
			r.want("0s", "+web:1")
			r.want("1m", "")
			r.Links = r.Links[:1]
			r.want("0s", "+a:1")
			r.fail("a:1")
			r.want("0s", "")

			remove(r)
			r.want("100ms", "+a:1")
		})
	}
}

func TestARemoverMayBeListedWithAName(t *testing.T) {
	r := newRig(t, "app@10.0.0.1:1")
	r.link("10.0.0.1:1")
	r.link("a:1")
	r.want("0s", "+app@10.0.0.1:1")
	r.announce("10.0.0.1:1")
	r.want("5s", "-a:1")
}

func TestAnUnlistedPeerDoesNotProlongAnAdoptedRemoval(t *testing.T) {
	r := newRig(t, "seed:1")
	r.link("seed:1")
	r.link("unlisted:1")
	r.link("a:1")
	r.announce("seed:1")
	r.want("0s", "-a:1")
	r.Disconnects, r.Links = []Result{{Node: "a:1"}}, r.Links[:2]
	r.want("1m", "")

	r.announce("unlisted:1")
	r.want("0s", "+a:1")
}

func TestAnAdoptedRemovalThatEndsInTimeKeepsTheLink(t *testing.T) {
	r := newRig(t, "seed:1", "web:1")
	r.link("seed:1")
	r.link("a:1")
	r.announce("seed:1")
	r.want("0s", "+web:1") // which delays the removal
	r.want("1s", "")

	r.RemovedBy = nil
	r.want("1m", "")
}

// The links and the announcement arrive in the same step, as they do on a node that has just started.
func TestAnAdoptedRemovalHasTheGraceOfTheRemoversTopology(t *testing.T) {
	r := newRig(t)
	timing := config().Timing
	timing.Grace = 7 * time.Second
	seeds := NewSource("seeds", timing)
	r.table.Add(r.now, seeds)
	seeds.Update(r.now, strategy.Answer{Nodes: []Node{"seed:1", "web:1"}, Complete: true})

	r.link("seed:1")
	r.link("a:1")
	r.announce("seed:1")
	r.want("0s", "+web:1")

	// A name that has never been resolved protects the link for one grace period.
	r.Connects = []Result{{Node: "web:1", Err: os.ErrNotExist, Unresolved: true}}
	r.want("0s", "")
	r.want("100ms", "+web:1")
	r.want("6.9s", "-a:1")
}

// The transport bans the peer all the same, and only a dial lifts that ban.
func TestAnAdoptedRemovalThatEndsDuringDisconnectLeadsToADial(t *testing.T) {
	r := newRig(t, "seed:1")
	r.link("seed:1")
	r.link("a:1")
	r.announce("seed:1")
	r.want("0s", "-a:1")

	r.RemovedBy = nil
	r.want("0s", "")

	r.Disconnects, r.Links, r.Departed = []Result{{Node: "a:1"}}, r.Links[:1], map[Node]bool{"a:1": true}
	r.want("0s", "+a:1")
}

func TestAnAdoptedRemovalNamesAPeerThatStillAnnouncesIt(t *testing.T) {
	r := newRig(t, "first:1", "second:1")
	r.link("first:1")
	r.link("second:1")
	r.link("a:1")
	r.announce("first:1")
	r.want("0s", "-a:1")

	r.announce("second:1")
	r.want("0s", "")
	if got := r.table.peers.get("1a:1").removal.adoptedFrom; got != "second:1" {
		t.Errorf("the removal is said to come from %s, want second:1", got)
	}
}

func TestAnAdoptedRemovalDoesNotReplaceThisNodesOwn(t *testing.T) {
	r := newRig(t, "seed:1", "a:1")
	r.link("seed:1")
	r.link("a:1")
	r.gone("a:1")
	r.announce("seed:1")
	r.want("0s", "-a:1")
	r.wantShared(1)

	r.Disconnects, r.Links, r.RemovedBy = []Result{{Node: "a:1"}}, r.Links[:1], nil
	r.want("1m", "")
}

func TestOnlyAListedNodeCanExcludeThisOne(t *testing.T) {
	r := newRig(t, "me:1", "a:1")
	r.want("0s", "+a:1")
	r.want("1m", "")
	r.source.Update(r.now, strategy.Answer{Nodes: []Node{"a:1"}, Complete: true})
	r.want("10s", "")
	r.source.Update(r.now, strategy.Answer{Complete: true})
	r.Connects = []Result{{Node: "a:1", Err: os.ErrPermission, Unwanted: true}}
	r.want("0s", "+a:1") // the slow dial counts as the pause
	r.Connects = []Result{{Node: "a:1", Err: os.ErrPermission, Unwanted: true}}
	r.want("25s", "")

	// This node has been dropped, but the one that refuses it is missing too.
	r.source.Update(r.now, strategy.Answer{Nodes: []Node{"b:1"}})
	r.want("0s", "+b:1")
}

func TestWithoutInstancesOnlyTheDroppedNameIsBanned(t *testing.T) {
	r := newRig(t, "old@a:1")
	r.table.cfg.HasReports = false
	r.want("0s", "+old@a:1")
	r.succeed("old@a:1")
	r.gone("old@a:1", "never-listed:1")
	r.want("1s", "")

	r.Links = []transport.Link{{Node: "new@a:1"}, {Node: "never-listed:1"}}
	r.want("1m", "")
	r.Links = append(r.Links, transport.Link{Node: "old@a:1"})
	r.want("0s", "-old@a:1")
}

func TestWithoutInstancesABareAddressKeepsAnyNodeThere(t *testing.T) {
	r := newRig(t)
	r.source.Update(r.now, strategy.Answer{Keep: []Node{"a@host:1", "host:1", "z@host:1"}})
	r.Links = []transport.Link{{Node: "b@host:1"}}
	r.gone("b@host:1")
	r.want("1m", "")
	if !r.table.Lists("b@host:1") {
		t.Error("another table could disconnect the node")
	}
}

func TestWithoutReportsLeavingEndsOnlyTheLinksThatWereDialled(t *testing.T) {
	r := newRig(t, "web:1")
	r.table.cfg.HasReports = false
	r.link("a:1", "web:1")
	r.link("b:1", "web:1")
	r.link("foreign:1")
	r.want("0s", "+web:1")
	r.source.Remove(r.now)
	r.want("30s", "-a:1-b:1")
}

func TestRemovingATopologyWithoutNodesLeavesAfterTheGrace(t *testing.T) {
	r := newRig(t)
	r.link("a:1")
	r.source.Remove(r.now)
	r.want("30s", "-a:1")

	wantDone := func(when string, want bool) {
		t.Helper()
		if r.table.Done() != want {
			t.Errorf("%s: Done returns %t", when, !want)
		}
	}
	r.Disconnects = []Result{{Node: "a:1", Err: os.ErrClosed}}
	r.want("0s", "")
	wantDone("Disconnect has failed", false)

	r.want("100ms", "-a:1")
	r.Links = nil
	r.want("1s", "")
	wantDone("the link has ended", false)

	r.Disconnects = []Result{{Node: "a:1"}}
	r.want("0s", "")
	wantDone("Disconnect has returned", true)
}

func TestARemovedTopologyWaitsForAGraceThatIsRunning(t *testing.T) {
	r := newRig(t, "a:1")
	r.link("a:1")
	r.source.Update(r.now, strategy.Answer{Complete: true})
	r.source.Inherit(Timing{Grace: time.Second})
	r.source.Remove(r.now)
	r.want("30s", "-a:1")
}

func TestAReloadDoesNotProlongAHint(t *testing.T) {
	r := newRig(t)
	r.source.Update(r.now, strategy.Answer{Keep: []Node{"a:1"}})
	r.source.Update(r.now, strategy.Answer{})
	r.want("9m", "")
	r.source.Inherit(config().Timing)
	r.source.Update(r.now, strategy.Answer{})
	r.want("61s", "")

	var st status.Topology
	r.table.Describe(r.source, &st)
	if len(st.Nodes) > 0 {
		t.Errorf("still lists %v", st.Nodes)
	}
}
