package presence_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/presence"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestNewRejectsAFieldThatJSONWouldDrop(t *testing.T) {
	type status struct{ typing bool } //nolint:unused // that's the mistake
	synctest.Test(t, func(t *testing.T) {
		sup := clustertest.Start(t, 1, clustertest.Options{}).Node(0).Supervisor
		_, err := presence.New[[]status](sup, "test", presence.Options{})
		testutil.WantErrorText(t, err, "typing … export it")
	})
}

func TestValuesKeepBytesThatArentUTF8(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sent = "<caf\xe9>"
		c := clustertest.Start(t, 2, clustertest.Options{})
		from := testutil.MustGet(presence.New[string](c.Node(0).Supervisor, "test", presence.Options{}))
		to := testutil.MustGet(presence.New[string](c.Node(1).Supervisor, "test", presence.Options{}))
		testutil.MustGet(from.Track("lobby", "ann", sent))
		time.Sleep(time.Second)
		for _, online := range []*presence.Tracker[string]{from, to} {
			if got := online.Get("lobby", "ann"); len(got) != 1 || got[0].Value != sent {
				t.Errorf("got %v; want %q", got, sent)
			}
		}
	})
}

func TestLargestValueOfHTMLFitsASmallMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sent := strings.Repeat("<", 4094)
		c := clustertest.Start(t, 2, clustertest.Options{Mesh: mesh.Config{MaxMessage: 8 << 10}})
		from := testutil.MustGet(presence.New[string](c.Node(0).Supervisor, "test", presence.Options{}))
		to := testutil.MustGet(presence.New[string](c.Node(1).Supervisor, "test", presence.Options{}))
		testutil.MustGet(from.Track("lobby", "ann", sent))
		time.Sleep(time.Second)
		if got := to.Get("lobby", "ann"); len(got) != 1 || got[0].Value != sent {
			t.Errorf("got %.100v; want the whole value", got)
		}
	})
}
