package keyed_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestNodeKeepsAndPassesOnWhatItCantDecode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log testutil.Buffer
		good, makeGood := mapsOf[int](3, "m")
		bad, makeBad := mapsOf[string](3, "m")
		c := clustertest.Start(t, 2, clustertest.Options{
			Mesh:  mesh.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))},
			Setup: together(onlyOn(0, makeGood), onlyOn(1, makeBad), onlyOn(2, makeGood)),
		})
		ctx, set := t.Context(), func(s *string) error { *s = "lost"; return nil }
		testutil.MustGet(increment(ctx, good[0], "a-token"))
		testutil.Must(t, c.Stop(0))
		synctest.Wait()
		if text := log.String(); !strings.Contains(text, "can't decode") || strings.Contains(text, "a-token") {
			t.Errorf("want an error without the key in the log:\n%s", text)
		}

		testutil.WantError(t, bad[1].Do(ctx, "a-token", set), keyed.ErrUnavailable)
		testutil.WantErrorText(t, bad[1].Each(ctx, func(_ string, s *string) error { return set(s) }), "roll it back")
		if got := c.Node(1).Status().Maps[0]; got.Held != 1 || got.Unavailable != 1 {
			t.Errorf("got %+v; want one value and one unavailable call", got)
		}

		testutil.Must(t, c.Add().WaitReady(ctx))
		c.WaitConverged()
		testutil.Must(t, c.Stop(1))
		if n := testutil.MustGet(read(ctx, good[2], "a-token")); n != 1 {
			t.Errorf("got %d; want 1", n)
		}
	})
}

// releases is a cluster whose map has numbers in the good release, and texts in the bad one.
type releases struct {
	*clustertest.Cluster

	t     *testing.T
	isBad bool
	good  *keyed.Map[int]    // that of the latest good node
	bad   *keyed.Map[string] // that of the latest bad node
}

// startReleases starts one node of the good release.
func startReleases(t *testing.T, idleTimeout time.Duration) *releases {
	t.Helper()
	c := &releases{t: t}
	c.Cluster = clustertest.Start(t, 1, clustertest.Options{
		Mesh: mesh.Config{Heartbeat: time.Minute, DownAfter: 2 * time.Minute},
		Setup: func(_ context.Context, n *clustertest.Node) {
			if c.isBad {
				c.bad = testutil.MustGet(keyed.New(n.Supervisor, "m", keyed.Options[string]{IdleTimeout: idleTimeout}))
			} else {
				c.good = testutil.MustGet(keyed.New(n.Supervisor, "m", keyed.Options[int]{IdleTimeout: idleTimeout}))
			}
		},
	})
	return c
}

func (c *releases) add(isBad bool) *clustertest.Node {
	c.isBad = isBad
	n := c.Add()
	testutil.Must(c.t, n.WaitReady(c.t.Context()))
	c.WaitConverged()
	return n
}

// deploy replaces the oldest node, and returns the new one.
func (c *releases) deploy(isBad bool) *clustertest.Node {
	n := c.add(isBad)
	testutil.Must(c.t, c.Stop(c.Running()[0].Index))
	return n
}

func (c *releases) writeText(key string) error {
	return c.bad.Do(c.t.Context(), key, func(s *string) error { *s = "text"; return nil })
}

func (c *releases) wantCount(key string, want int) {
	c.t.Helper()
	if got, err := increment(c.t.Context(), c.good, key); got != want {
		c.t.Errorf("%s is %d (%v); want %d", key, got, err, want)
	}
}

func TestRollbackLosesOnlyWhatTheBadReleaseWrote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startReleases(t, 0)
		c.wantCount("old", 1)
		c.deploy(true)
		testutil.Must(t, c.writeText("new"))
		time.Sleep(59 * time.Minute)

		n := c.deploy(false)
		time.Sleep(59 * time.Minute)
		_, err := increment(t.Context(), c.good, "new")
		testutil.WantError(t, err, keyed.ErrUnavailable)

		time.Sleep(time.Minute)
		if got := n.Status().Maps[0]; got.Held != 1 || got.Lost != 1 {
			t.Errorf("got %+v; want one value left, and one lost", got)
		}
		c.wantCount("new", 1)
		c.wantCount("old", 2)
	})
}

// The call leaves the value on its node, as a copy.
func TestUndecodableValueIsDroppedAfterAnotherNodeAskedForIt(t *testing.T) {
	testutil.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		c := startReleases(t, 0)
		c.deploy(true)
		testutil.Must(t, c.writeText("new"))
		c.deploy(false)
		c.add(false)
		_, err := increment(t.Context(), c.good, "new")
		testutil.WantError(t, err, keyed.ErrUnavailable)

		time.Sleep(62 * time.Minute)
		c.wantCount("new", 1)
	})
}

func TestValueDoesntExpireWhileABadReleaseFailsItsCalls(t *testing.T) {
	for _, deployStalls := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := startReleases(t, time.Minute)
			c.wantCount("old", 1)
			if deployStalls {
				c.add(true)
			} else {
				c.deploy(true)
			}
			for range 10 {
				time.Sleep(40 * time.Second)
				testutil.WantError(t, c.writeText("old"), keyed.ErrUnavailable)
			}
			c.deploy(false)
			c.wantCount("old", 2)
		})
	}
}

func TestDeploysDontRestartTheHourOfAnUndecodableValue(t *testing.T) {
	testutil.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		c := startReleases(t, 0)
		c.deploy(true)
		testutil.Must(t, c.writeText("new"))
		for range 3 {
			c.deploy(false)
			time.Sleep(20 * time.Minute)
		}
		c.wantCount("new", 1)
	})
}

func TestAdoptionDoesntRestartTheHourOfAnUndecodableValue(t *testing.T) {
	testutil.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		c := startReleases(t, 0)
		c.deploy(true)
		testutil.Must(t, c.writeText("new"))
		holder := c.deploy(false)
		c.add(false)
		time.Sleep(40 * time.Minute)

		if holder.Status().Maps[0].Held == 0 { // the value has moved to its owner
			holder = c.Running()[1]
		}
		c.add(false)
		c.Crash(holder.Index)
		time.Sleep(10 * time.Minute)
		_, err := read(t.Context(), c.good, "new")
		testutil.WantError(t, err, keyed.ErrUnavailable)
		time.Sleep(12 * time.Minute)
		c.wantCount("new", 1)
	})
}
