package keyed_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/rpc"
)

const stockedKeys = 24

// An inventory is a cluster whose keys never change, so a list of all values has to have each of them once.
type inventory struct {
	*clustertest.Cluster

	t       *testing.T
	maxLag  time.Duration // of a node before it calls Each, and in each of its visits a tenth of that
	maps    sync.Map      // by supervisor
	list    rpc.Method[struct{}, []string]
	change  rpc.Method[string, int]
	correct atomic.Int64
	failed  atomic.Int64
}

func startInventory(t *testing.T, nodes int, maxLag time.Duration) *inventory {
	t.Helper()
	c := &inventory{t: t, maxLag: maxLag}
	c.list.Name, c.list.Role, c.change.Name, c.change.Role = "list", "stock", "change", "stock"
	isClient := func(i int) bool { return i == 3 && nodes > 3 } // it has no map, so it hears less of failovers
	c.Cluster = clustertest.Start(t, nodes, clustertest.Options{PerNode: func(i int, o *clustertest.Options) {
		if !isClient(i) {
			o.Supervisor, o.Setup = append(o.Supervisor, cluster.WithRoles("stock")), c.setup
		}
	}})
	for k := range stockedKeys {
		testutil.MustGet(c.change.CallOwner(t.Context(), c.Node(0).Supervisor, strconv.Itoa(k), strconv.Itoa(k)))
	}
	c.Delay(5 * time.Millisecond)
	return c
}

func (c *inventory) setup(_ context.Context, n *clustertest.Node) {
	m := testutil.MustGet(keyed.New(n.Supervisor, "stock", keyed.Options[int]{}))
	c.maps.Store(n.Supervisor, m)
	testutil.Must(c.t, c.change.Serve(n.Supervisor, func(ctx context.Context, key string) (int, error) { return increment(ctx, m, key) }))
	testutil.Must(c.t, c.list.Serve(n.Supervisor, func(ctx context.Context, _ struct{}) (keys []string, _ error) {
		lag := rand.N(c.maxLag+1) >> rand.N(8)
		time.Sleep(lag)
		err := m.Each(ctx, func(key string, _ *int) error {
			keys = append(keys, key)
			time.Sleep(lag / 10)
			return keyed.Unchanged
		})
		return keys, err
	}))
}

// count makes one list on a node, and fails the test if that's wrong without an error.
func (c *inventory) count(n *clustertest.Node) error {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	began := time.Now()
	replies, err := c.list.CallAll(ctx, n.Supervisor, struct{}{})
	if err != nil {
		if c.failed.Add(1); !errors.Is(err, keyed.ErrIncomplete) && ctx.Err() == nil {
			c.t.Errorf("node %d: the error isn't ErrIncomplete: %v", n.Index, err)
		}
		return err
	}

	var keys []string
	for _, reply := range replies {
		keys = append(keys, reply...)
	}
	if slices.Sort(keys); len(keys) != stockedKeys || len(slices.Compact(keys)) != stockedKeys {
		c.t.Errorf("%s: node %d got %v and no error, after %s", began.Format(time.StampMilli), n.Index, replies, time.Since(began))
	}
	c.correct.Add(1)
	return nil
}

// countDuring makes overlapping lists on all nodes, even on those that are starting or stopping, until f returns.
func (c *inventory) countDuring(f func()) {
	stop := offer(97*time.Millisecond, time.Minute, func(context.Context) error {
		nodes := c.Running()
		return c.count(nodes[rand.N(len(nodes))])
	})
	f()
	stop()
}

// disturb causes one failure or change, and returns once the values have had time to get their backups again.
func (c *inventory) disturb(r *rand.Rand) {
	nodes := c.Running()
	victim, pause := nodes[r.IntN(len(nodes))].Index, time.Duration(r.Int64N(int64(20*time.Second)))
	kind := []string{"crash", "power off", "isolate", "cut", "restart", "surge", "move"}[r.IntN(7)]
	c.t.Logf("%s: %s %d, pause %s", time.Now().Format(time.StampMilli), kind, victim, pause)

	switch others := slices.DeleteFunc(nodes, func(n *clustertest.Node) bool { return n.Index == victim }); kind {
	case "crash", "power off":
		map[string]func(int){"crash": c.Crash, "power off": c.PowerOff}[kind](victim)
		time.Sleep(pause)
		c.Restart(victim)
	case "isolate", "cut":
		if kind == "cut" {
			others = others[:1]
		}
		for _, other := range others {
			c.Cut(victim, other.Index)
		}
		time.Sleep(pause)
		c.Heal()
	case "restart":
		testutil.Must(c.t, c.Stop(victim))
		c.Restart(victim)
	case "surge":
		testutil.Must(c.t, c.Add().WaitReady(c.t.Context()))
		testutil.Must(c.t, c.Stop(victim))
	case "move":
		for range 20 { // some of the calls give up halfway, and leave copies behind
			ctx := testutil.Within(c.t, time.Duration(r.Int64N(int64(80*time.Millisecond))))
			if m, ok := c.maps.Load(others[r.IntN(len(others))].Supervisor); ok {
				increment(ctx, m.(*keyed.Map[int]), strconv.Itoa(r.IntN(stockedKeys)))
			}
			time.Sleep(pause / 100)
		}
	}
	c.WaitConverged()
	time.Sleep(5 * time.Second)
}

func TestRandomTotalsAreRightOrFail(t *testing.T) {
	seeds := uint64(2)
	if testutil.Full() {
		seeds = 60
	}
	var correct, failed int64
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := rand.New(rand.NewPCG(seed, 0))
				c := startInventory(t, 3+r.IntN(3), time.Duration(seed%2)*3*time.Second)
				time.Sleep(20 * time.Second)
				c.countDuring(func() {
					for range 5 {
						c.disturb(r)
					}
				})

				time.Sleep(2 * time.Minute)
				testutil.Must(t, c.count(c.Running()[0]))
				correct, failed = correct+c.correct.Load(), failed+c.failed.Load()
			})
		})
	}
	t.Logf("%d totals were right, and %d failed", correct, failed)
}

func TestTotalsOfRoutedKeysWorkInAStableCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startInventory(t, 3, 0)
		c.Add()
		c.WaitConverged()
		testutil.Must(t, c.Stop(1))
		time.Sleep(2 * time.Minute)

		stop := offer(50*time.Millisecond, time.Second, func(ctx context.Context) error {
			key := strconv.Itoa(rand.N(stockedKeys))
			_, err := c.change.CallOwner(ctx, c.Node(0).Supervisor, key, key)
			return err
		})
		c.countDuring(func() { time.Sleep(10 * time.Second) })
		if changes := stop(); changes == 0 || c.correct.Load() == 0 || c.failed.Load() > 0 {
			t.Errorf("%d totals worked and %d failed, during %d changes", c.correct.Load(), c.failed.Load(), changes)
		}
	})
}

func TestCheckOfATotalTakesOneRoundTrip(t *testing.T) {
	withCounters(t, 3, keyed.Options[int]{NoBackup: true}, func(c *counters) {
		twice := rpc.Method[struct{}, struct{}]{Name: "twice"}
		for i, m := range c.maps {
			testutil.Must(c.t, twice.Serve(c.Node(i).Supervisor, func(ctx context.Context, none struct{}) (struct{}, error) {
				skip := func(string, *int) error { return keyed.Unchanged }
				return none, errors.Join(m.Each(ctx, skip), m.Each(ctx, skip))
			}))
		}
		time.Sleep(time.Minute)

		began := time.Now()
		testutil.MustGet(twice.CallAll(c.t.Context(), c.Node(0).Supervisor, struct{}{}))
		if took := time.Since(began); took > 4*time.Millisecond {
			c.t.Errorf("it took %s; want 2 ms for the call, and 2 for the check", took)
		}
	})
}
