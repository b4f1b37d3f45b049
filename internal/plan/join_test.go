package plan

import (
	"errors"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/strategy"
)

// The source answers every second, and no dial succeeds.
func TestFailedLookupsLeaveTimeToFindTheOthers(t *testing.T) {
	failure := strategy.Answer{Err: errors.New("SERVFAIL")}
	list := func(nodes ...Node) strategy.Answer { return strategy.Answer{Nodes: nodes, Complete: true} }
	ready := func(nodes ...Node) strategy.Answer {
		return strategy.Answer{Nodes: nodes, Complete: true, HidesUnready: true}
	}
	type answers map[int]strategy.Answer // each is repeated from that second on

	for _, tt := range []struct {
		name    string
		answers answers
		joins   int // in seconds
	}{
		{"no failure", answers{0: list("me:1", "a:1")}, 10},
		{"others after failures", answers{0: failure, 40: list("me:1", "a:1")}, 50},
		{"only this node after failures", answers{0: failure, 40: list("me:1")}, 40},
		{"no ready node after failures", answers{0: failure, 40: ready()}, 50},
		{"failures early in a long wait", answers{0: failure, 20: ready("a:1")}, 35},
		{"failures late in a long wait", answers{0: failure, 30: ready("a:1")}, 40},
		{"a new name after later failures", answers{0: ready(), 5: failure, 34: ready("a:1")}, 44},
		{"no news after later failures", answers{0: list("me:1", "a:1"), 5: failure, 8: list("me:1", "a:1")}, 10},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t)
			r.planner, r.source = New(config()), NewSource("web", config().Timing)
			r.planner.Add(r.source)

			var answer strategy.Answer
			for second := 0; second <= tt.joins; second++ {
				if next, changes := tt.answers[second]; changes {
					answer = next
				}
				r.source.Update(r.now, answer)
				r.Connects = nil
				for _, d := range r.planner.Step(r.now, r.Input).Connect {
					r.fail(d.Node)
				}

				waits := r.planner.Step(r.now, r.Input).SelfStatus.Joining
				if joined := waits == ""; joined != (second == tt.joins) {
					t.Fatalf("after %d s, the node waits because %q; want it to join at %d s", second, waits, tt.joins)
				}
				r.now = r.now.Add(time.Second)
			}
		})
	}
}
