package plan

import (
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// Each row says how many new nodes it takes to start a cluster beside two such addresses.
func TestTheTableOfSigns(t *testing.T) {
	const none = 0
	type groups struct{ atFirst, afterTheWait, withNumber1, withNumber2 int }
	for name, tt := range map[string]struct {
		dial   Result
		health health
		want   groups
	}{
		"refused, closed, or no such name": {Result{}, passing, groups{1, 1, 1, 1}},
		"silent and terminating":           {Result{Silent: 2}, terminating, groups{1, 1, 1, 1}},
		"silent":                           {Result{Silent: 2}, unchecked, groups{3, 1, 1, 1}},
		"another protocol":                 {Result{Strangers: 2}, passing, groups{3, 3, 1, 1}},
		"rejects, and hasn't joined":       {Result{Refusals: 2, Rivals: 2}, unchecked, groups{3, 3, 3, 3}},
		"silent but healthy":               {Result{Silent: 2}, passing, groups{none, none, 3, none}},
		"rejects, and has joined":          {Result{Refusals: 2}, unchecked, groups{none, none, 3, none}},
		"rejects while it terminates":      {Result{Refusals: 2}, terminating, groups{none, none, 3, none}},
	} {
		smallest := func(expect int, waited time.Duration) int {
			for group := 1; group <= 100; group++ {
				if !signsOf(tt.dial, tt.health).obstacles(expect, waited).forbid(group, expect) {
					return group
				}
			}
			return none
		}
		got := groups{smallest(0, linkapi.SilenceWait-1), smallest(0, linkapi.SilenceWait), smallest(1, 0), smallest(2, 0)}
		if got != tt.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tt.want)
		}
	}
}

// Whichever way a partition divides new nodes, at most one side starts a cluster before the wait is over.
func TestOnlyOneSideOutnumbersTheOther(t *testing.T) {
	starts := func(side, other int) bool { return !signsOf(Result{Silent: other}, unchecked).forbid(side, 0) }
	for a := 1; a < 20; a++ {
		for b := 1; b < 20; b++ {
			if starts(a, b) != (a > b) {
				t.Errorf("%d nodes that miss %d: starts is %t", a, b, starts(a, b))
			}
		}
	}
}
