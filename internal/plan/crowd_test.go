package plan

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"
)

func strangers(n int) (nodes []Node) {
	for i := range n {
		nodes = append(nodes, Node(fmt.Sprintf("host%05d:1", i)))
	}
	return nodes
}

// stepAfter lets the given dials fail, and runs a step.
func (r *rig) stepAfter(d time.Duration, failed []Dial) Actions {
	r.now, r.Connects = r.now.Add(d), nil
	for _, dial := range failed {
		r.Connects = append(r.Connects, Result{Node: dial.Node, Err: os.ErrClosed, Failure: Unanswered, Addresses: 1})
	}
	return r.planner.Step(r.now, r.Input)
}

func TestStrangersTakeTurns(t *testing.T) {
	r := newRig(t, strangers(3*maxCrowdDials)...)
	dialed := map[Node]bool{}
	var running []Dial
	for range 3 {
		running = r.stepAfter(5*time.Second, running).Connect
		for _, d := range running {
			dialed[d.Node] = true
		}
		if more := r.stepAfter(time.Second, nil).Connect; len(running)+len(more) != maxCrowdDials {
			t.Fatalf("%d dials are running; want %d", len(running)+len(more), maxCrowdDials)
		}
	}
	if len(dialed) != 3*maxCrowdDials {
		t.Errorf("three rounds dialed %d names; want each name once", len(dialed))
	}
}

func TestALostPeerDoesNotWaitForStrangers(t *testing.T) {
	r := newRig(t, append(strangers(2*maxCrowdDials), "peer:1")...)
	r.link("peer:1")
	r.stepAfter(0, nil)
	r.Links = nil
	dials := r.stepAfter(2*time.Second, nil).Connect
	if !slices.ContainsFunc(dials, func(d Dial) bool { return d.Node == "peer:1" }) {
		t.Errorf("got the dials %v; want one of the lost peer", dials)
	}
	if r.planner.CanWait(Result{Node: "peer:1", Err: os.ErrClosed}) {
		t.Error("the peer's failed dial can wait; want a step immediately")
	}
}

func TestACrowdSharesItsSteps(t *testing.T) {
	r := newRig(t, strangers(1000)...)
	steps, dials := 0, 0
	var a Actions
	for end := r.now.Add(2 * time.Minute); r.now.Before(end); r.now = a.Next {
		a = r.stepAfter(0, a.Connect)
		steps, dials = steps+1, dials+len(a.Connect)
		for _, d := range a.Connect {
			if !r.planner.CanWait(Result{Node: d.Node, Err: os.ErrClosed}) || r.planner.CanWait(Result{Node: d.Node}) {
				t.Fatalf("want a step for a successful dial of %s, and none for a failed one", d.Node)
			}
		}
	}
	if steps > 4*120 || dials < 4*1000 {
		t.Errorf("two minutes took %d steps for %d dials; want four steps per second, and each name every 30 s", steps, dials)
	}
}
