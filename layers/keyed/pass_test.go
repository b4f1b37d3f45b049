package keyed_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/keyed/internal/protocol"
	"github.com/libcluster-go/cluster/transport/mesh"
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

func TestPassedMirrorOfACrashedNodeDoesntWaitForADeadHost(t *testing.T) {
	withCounters(t, 7, keyed.Options[int]{}, func(c *counters) {
		buddy, others := c.buddy(0)
		crashed, stopped := c.keys(0, "crashed"), c.keys(others[1], "stopped")
		c.incrementTo(0, crashed, 1, time.Second)
		c.incrementTo(others[1], stopped, 1, time.Second)
		c.PowerOff(others[0])
		time.Sleep(9 * time.Second)
		c.Crash(0)
		time.Sleep(4 * time.Second)
		c.stopSoon(buddy)
		time.Sleep(25 * time.Second)

		c.stopSoon(others[1])
		c.stopSoon(others[2])
		time.Sleep(5 * time.Minute)
		c.incrementTo(others[4], crashed, 2, time.Second)
		c.incrementTo(others[4], stopped, 2, time.Second)
	})
}

func TestOwnMirrorThatIsPassedTwiceUndoesNothingBehindAReset(t *testing.T) {
	withCounters(t, 3, keyed.Options[int]{FailoverDelay: 2 * time.Minute}, func(c *counters) {
		deleted := c.keys(2, "deleted")
		c.incrementTo(2, deleted, 1, time.Second)
		for _, far := range []string{"10.0.0.1", "10.0.0.2"} {
			for _, near := range []string{"10.0.0.3", "10.0.0.4", "10.0.0.5"} {
				testnet.Of(c.Cluster).Block(far, near, syscall.ECONNREFUSED)
				testnet.Of(c.Cluster).Reset(far, near)
			}
		}
		first := c.addBeside()
		c.deleteAll(0, deleted)
		testutil.Must(c.t, c.drain(2))
		next := c.addBeside()
		testutil.Must(c.t, c.Stop(first))
		c.Crash(2)
		c.Restart(2)
		time.Sleep(10 * time.Second)

		c.repair()
		time.Sleep(10 * time.Second)
		c.incrementTo(next, deleted, 1, time.Second)
	})
}

func TestEmptyNodesStopTogetherRightAfterACrash(t *testing.T) {
	withCounters(t, 3, keyed.Options[int]{}, func(c *counters) {
		c.incrementTo(0, c.keys(0, ""), 1, time.Second)
		buddy, others := c.buddy(0)
		c.Crash(0)
		time.Sleep(100 * time.Millisecond)

		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { _ = c.Stop(others[0]) })
		time.Sleep(2 * time.Millisecond)
		c.stopSoon(buddy)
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

func TestSurvivorOfTwoDeadHostsKeepsItsValuesHoweverItLeaves(t *testing.T) {
	testutil.SkipUnlessLong(t)
	for name, leave := range map[string]func(c *counters){
		"killed after Drain": func(c *counters) {
			testutil.Must(c.t, c.drain(2))
			c.Crash(2)
		},
		"killed after Drain, and so is the next": func(c *counters) {
			testutil.Must(c.t, c.drain(2))
			c.Crash(2)
			c.addBeside()
			testutil.Must(c.t, c.drain(3))
			c.Crash(3)
			c.addBeside() // a smaller side waits for new nodes
		},
		"killed after the next has stopped": func(c *counters) {
			testutil.Must(c.t, c.drain(2))
			c.addBeside()
			c.stopSoon(3)
			c.Crash(2)
			c.addBeside() // a smaller side waits for new nodes
		},
		"stopped during Drain": func(c *counters) {
			var draining sync.WaitGroup
			defer draining.Wait()
			draining.Go(func() { _ = c.drain(2) }) // the stop may end it early
			time.Sleep(1500 * time.Microsecond)
			c.stopSoon(2)
		},
		"a pause in the connection": func(c *counters) {
			c.Cut(2, 3)
			time.AfterFunc(4*time.Second, c.Heal)
			testutil.Must(c.t, c.Stop(2))
		},
		"removed and listed again": func(c *counters) {
			c.list("10.0.0.1", "10.0.0.2", "10.0.0.4")
			c.list("10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCounters(t, 3, keyed.Options[int]{}, func(c *counters) {
				var kept []string
				for i := range 10 { // enough for several batches
					kept = append(kept, c.keys(2, fmt.Sprintf("%0200d", i))...)
				}
				c.incrementTo(2, kept, 1, time.Second)
				c.PowerOff(0)
				c.PowerOff(1)
				c.addBeside()
				leave(c)
				time.Sleep(7 * time.Minute)
				c.incrementTo(len(c.maps)-1, kept, 2, time.Second)
			})
		})
	}
}

func TestStopDuringARemovalKeepsTheBackupOfADeadHost(t *testing.T) {
	withCounters(t, 2, keyed.Options[int]{}, func(c *counters) {
		kept, _ := c.keepAndDelete(0)
		c.PowerOff(0)
		next, began := c.addBeside(), make(chan struct{})
		begin := sync.OnceFunc(func() { close(began) })
		keyed.InterceptBackups(c.maps[next], func(ctx context.Context, q protocol.Message, answer keyed.Answer) ([]byte, error) {
			if q.Op == protocol.OpPass {
				begin()
				if time.Sleep(200 * time.Millisecond); ctx.Err() != nil {
					return nil, ctx.Err()
				}
			}
			return answer()
		})

		var listing sync.WaitGroup
		defer listing.Wait()
		listing.Go(func() { c.list("10.0.0.1", "10.0.0.3") })
		<-began
		testutil.Must(t, c.Stop(1))
		time.Sleep(6 * time.Minute)
		c.incrementTo(next, kept, 2, time.Second)
	})
}

func TestMirrorIsPassedBeforeTheDeadline(t *testing.T) {
	testutil.SkipUnlessLong(t)
	for name, tt := range map[string]struct {
		size, maxMessage, bandwidth int
		delay                       time.Duration
	}{
		"between regions":   {size: 1 << 20, delay: 100 * time.Millisecond},
		"small messages":    {size: 10_000, maxMessage: 4096},
		"a slow connection": {size: 10_000, bandwidth: 16_000},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				maps, setup := mapsOf[string](4, "m")
				c := clustertest.Start(t, 3, clustertest.Options{Mesh: mesh.Config{MaxMessage: tt.maxMessage}, Setup: setup})
				const values = 10
				for i := range values {
					testutil.Must(t, maps[2].Do(t.Context(), fmt.Sprint(i), func(s *string) error {
						*s = strings.Repeat("x", tt.size)
						return nil
					}))
				}
				c.PowerOff(0)
				c.PowerOff(1)
				c.Add()
				time.Sleep(20 * time.Second)

				c.Delay(tt.delay)
				testnet.Of(c).Bandwidth(tt.bandwidth)
				testutil.Must(t, c.Stop(2))
				if time.Sleep(6 * time.Minute); c.Node(3).Status().Maps[0].Held != values {
					t.Errorf("got %+v", c.Node(3).Status().Maps[0])
				}
			})
		})
	}
}

func TestNodeThatCanOutvoteItsWitnessesHandsItsValuesOff(t *testing.T) {
	withCounters(t, 3, keyed.Options[int]{}, func(c *counters) {
		c.withoutMap = true
		c.addBeside()
		c.addBeside()
		c.withoutMap = false
		own, _ := c.keepAndDelete(0)
		c.PowerOff(1)
		c.PowerOff(2)

		c.maps = append(c.maps, nil)
		next := c.Add().Index
		time.Sleep(14 * time.Second)
		testutil.Must(t, c.Stop(0))
		c.incrementTo(next, own, 2, time.Second)
	})
}
