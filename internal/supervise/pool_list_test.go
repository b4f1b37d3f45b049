package supervise

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

func TestANodeIsFoundByItsNameOrItsAddress(t *testing.T) {
	f := newPoolConnector(Functions{})
	if err := f.setLinked([]transport.Node{"web@a:1", "b:1"}); err != nil {
		t.Fatal(err)
	}
	for n, want := range map[transport.Node]bool{
		"web@a:1": true, "a:1": true, "old@a:1": false, "b:1": true, "web@b:1": false,
	} {
		if got := f.isLinked(n); got != want {
			t.Errorf("%s counts as linked: %t, want %t", n, got, want)
		}
	}
}

func TestNodesDoNotListInStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var last [2]time.Time
		for i := range last {
			go newPoolConnector(Functions{ListNodes: func(context.Context) ([]transport.Node, error) {
				last[i] = time.Now()
				return nil, nil
			}}).Monitor(t.Context(), func() {})
		}
		synctest.Sleep(time.Minute)
		if last[0].Equal(last[1]) {
			t.Error("two nodes that started together still call ListNodes at the same moment")
		}
	})
}
