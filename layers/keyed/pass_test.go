package keyed_test

import (
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
)

// addBeside starts a node, and waits until it has joined although some of the listed hosts are dead.
func (c *counters) addBeside() (added int) {
	c.maps = append(c.maps, nil)
	added = c.Add().Index
	time.Sleep(20 * time.Second)
	return added
}

// stopSoon stops a node, which must neither fail nor wait for the failed nodes.
func (c *counters) stopSoon(i int) {
	c.t.Helper()
	began := time.Now()
	if testutil.Must(c.t, c.Stop(i)); time.Since(began) > 10*time.Second {
		c.t.Errorf("the stop took %s", time.Since(began))
	}
}

func TestDeployKeepsTheBackupOfADeadHost(t *testing.T) {
	withCounters(t, 2, keyed.Options[int]{}, func(c *counters) {
		kept, deleted := c.keepAndDelete(0)
		c.PowerOff(0)
		time.Sleep(15 * time.Second)

		last := 1
		for range 3 {
			next := c.addBeside()
			c.stopSoon(last)
			last = next
		}
		time.Sleep(5 * time.Minute)
		c.incrementTo(last, kept, 2, time.Second)
		c.incrementTo(last, deleted, 1, time.Second)
	})
}

func TestNodeThatOutlivesItsBuddyAndWitnessKeepsItsValuesThroughADeploy(t *testing.T) {
	withCounters(t, 3, keyed.Options[int]{}, func(c *counters) {
		kept, deleted := c.keepAndDelete(2)
		c.PowerOff(0)
		c.PowerOff(1)
		first, next := c.addBeside(), c.addBeside()
		c.stopSoon(2)
		c.stopSoon(first)
		last := c.addBeside()
		c.stopSoon(next)
		c.addBeside()

		time.Sleep(6 * time.Minute)
		c.incrementTo(last, kept, 2, time.Second)
		c.incrementTo(last, deleted, 1, time.Second)
	})
}

func TestPassedMirrorUndoesNothingOnTheOtherSide(t *testing.T) {
	withCounters(t, 3, keyed.Options[int]{}, func(c *counters) {
		changed, deleted := c.keys(2, "changed"), c.keys(2, "deleted")
		c.incrementTo(2, changed, 1, time.Second)
		c.incrementTo(2, deleted, 1, time.Second)
		for _, far := range []string{"10.0.0.1", "10.0.0.2"} {
			testnet.Of(c.Cluster).Cut(far, "10.0.0.3")
			testnet.Of(c.Cluster).Cut(far, "10.0.0.4")
		}
		c.addBeside()

		c.incrementTo(0, changed, 2, time.Second)
		c.deleteAll(0, deleted)
		c.stopSoon(2)
		if log := c.log.String(); !strings.Contains(log, "its backup takes over") {
			c.t.Errorf("got the log:\n%s", log)
		}

		c.repair()
		time.Sleep(10 * time.Second)
		c.incrementTo(3, changed, 3, time.Second)
		c.incrementTo(3, deleted, 1, time.Second)
	})
}
