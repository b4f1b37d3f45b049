package plan

import (
	"testing"

	"github.com/libcluster-go/cluster/strategy"
)

func TestWhyANameIsNotDialled(t *testing.T) {
	keep := strategy.Answer{Unready: []Node{"a:1"}, Complete: true}
	for name, tt := range map[string]struct {
		then func(*rig) // after a:1 has been dialled once, and has failed
		want verdict
	}{
		"it waits for its backoff": {func(*rig) {}, scheduled},
		"it is being dialled":      {func(r *rig) { r.want("100ms", "+a:1") }, underWay},
		"it is linked":             {func(r *rig) { r.link("a:1") }, blocked},
		"it is this node":          {func(r *rig) { r.Self = "a:1" }, blocked},
		"it is only in Unready":    {func(r *rig) { r.Records = nil; r.source.Update(r.now, keep) }, unneeded},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, "a:1")
			r.want("0s", "+a:1")
			r.fail("a:1")
			tt.then(r)
			r.want("1ms", "")
			if got, _ := r.table.nextDial(r.table.targets.get("a:1")); got != tt.want {
				t.Errorf("got the verdict %d, want %d", got, tt.want)
			}
		})
	}
}
