package election

import (
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

func TestSideAfterBreak(t *testing.T) {
	now := time.Now()
	link := func(node transport.Node, age time.Duration) linkapi.Link {
		return linkapi.Link{Node: node, Since: now.Add(-age)}
	}
	a, b, stops := link("a:1", time.Hour), link("b:1", time.Hour), link("stops:1", time.Hour)
	ended := map[string]linkapi.LinkEnd{"stops:1": {OnPurpose: true}}

	for name, tt := range map[string]struct {
		links []linkapi.Link
		want  uint8
	}{
		"the order changes":                      {[]linkapi.Link{b, stops, a}, 0},
		"a node arrives":                         {[]linkapi.Link{a, b, stops, link("c:1", 0)}, 0},
		"a node stops":                           {[]linkapi.Link{a, b}, 0},
		"a link breaks":                          {[]linkapi.Link{a, stops}, 3},
		"a link breaks, and a node arrives":      {[]linkapi.Link{a, stops, link("c:1", 0)}, 3},
		"all links are replaced, after a freeze": {[]linkapi.Link{link("a:1", 0), link("b:1", 0), link("stops:1", 0)}, 1},
	} {
		if got := sideAfterBreak([]linkapi.Link{a, b, stops}, linkapi.Snapshot{Links: tt.links, Ended: ended}); got != tt.want {
			t.Errorf("%s: got %d, want %d", name, got, tt.want)
		}
	}
}

// In each case, a copy with a side of 4 has met another, whose instance is smaller.
func TestTwoCopiesMeet(t *testing.T) {
	type step struct {
		after          time.Duration
		counted, other uint8 // the result of sideAfterBreak, and the other copy's side
	}
	const soon = recountTime - time.Millisecond
	for name, tt := range map[string]struct {
		steps    []step
		givesWay bool // in the last step, and in no earlier one
	}{
		"a thawed leader counts again":    {[]step{{0, 0, 5}, {soon / 2, 0, 4}, {soon, 0, 1}, {time.Minute, 0, 1}}, false},
		"the other copy's side is larger": {[]step{{0, 0, 5}, {soon, 0, 5}, {recountTime, 0, 5}}, true},
		"the other copy has no side":      {[]step{{0, 0, 0}}, true},
		"this node has thawed":            {[]step{{0, 0, 3}, {time.Millisecond, 1, 3}}, true},
		"the side doesn't rise":           {[]step{{0, 0, 5}, {soon, 9, 5}, {recountTime, 0, 5}}, true},
	} {
		leader, began := tenure{side: 4}, time.Now()
		for i, s := range tt.steps {
			e := election{
				self:   contender{instance: "b", stage: linkapi.Running},
				others: []contender{{instance: "a", stage: linkapi.Running, side: s.other}},
			}
			leader.updateSide(async.NewClock(began.Add(s.after)), &e, s.counted)
			if want := tt.givesWay && i == len(tt.steps)-1; e.beaten() != want {
				t.Errorf("%s: after %s, the copy gives way: %t; want %t", name, s.after, e.beaten(), want)
			}
		}
	}
}
