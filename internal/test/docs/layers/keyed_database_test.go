// These tests follow layers/docs/keyed-database.md.

package layers_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
)

// valueCount is how many keys the tests use.
const valueCount = 200

type row struct{ Count, Version int }

func increment(r *row) error { r.Count++; return nil }

// A table is a database whose Save checks a version.
type table struct {
	mu   sync.Mutex
	rows map[string]row
}

func newTable() *table { return &table{rows: map[string]row{}} }

func (db *table) options() keyed.Options[row] {
	return keyed.Options[row]{Load: db.load, Save: db.save}
}

func (db *table) load(_ context.Context, key string) (row, error) {
	db.mu.Lock()
	defer db.mu.Unlock()
	return db.rows[key], nil
}

func (db *table) save(_ context.Context, key string, r *row) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	if db.rows[key].Version != r.Version {
		return errors.New("the row has changed meanwhile")
	}
	r.Version++
	db.rows[key] = *r
	return nil
}

// copyFrom stores a value of a map that has no Save yet.
func (db *table) copyFrom(key string, r *row) error {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.rows[key] = *r
	return keyed.Unchanged
}

func (db *table) total() (sum int) {
	db.mu.Lock()
	defer db.mu.Unlock()
	for _, r := range db.rows {
		sum += r.Count
	}
	return sum
}

// startWithRows starts n nodes, each with a map whose options are those at the time of the node's start.
func startWithRows(t *testing.T, n int, options func() keyed.Options[row]) (*clustertest.Cluster, []*keyed.Map[row]) {
	t.Helper()
	maps := make([]*keyed.Map[row], n)
	return clustertest.Start(t, n, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
		maps[n.Index] = testutil.MustGet(keyed.New(n.Supervisor, "rows", options()))
	}}), maps
}

// Clients keep sending requests to all nodes. The old nodes refuse them from before the copy until they are replaced.
func TestAddingSaveKeepsTheValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := newTable()
		var options keyed.Options[row]
		c, maps := startWithRows(t, 4, func() keyed.Options[row] { return options })
		var refuses [4]bool
		acknowledged := 0
		requests := func() {
			for key := range valueCount {
				if node := key % 4; !refuses[node] {
					testutil.Must(t, maps[node].Do(t.Context(), fmt.Sprint(key), increment))
					acknowledged++
				}
			}
		}
		requests()

		refuses = [4]bool{true, true, true, true}
		for range 2 {
			for _, m := range maps {
				testutil.Must(t, m.Each(t.Context(), db.copyFrom))
			}
		}
		options = db.options()
		for i := range maps {
			requests()
			c.Restart(i)
			c.WaitConverged()
			refuses[i] = false
		}
		requests()

		if got := db.total(); got != acknowledged {
			t.Errorf("the database has %d of %d acknowledged changes", got, acknowledged)
		}
	})
}

// A minute after a restart, values move back to their owner, even if no client uses them. Here, that happens while the
// nodes copy. The second copy finds such values only if it begins when all nodes have finished the first.
func TestCopyingValuesThatMove(t *testing.T) {
	for name, test := range map[string]struct {
		order    []int
		complete bool
	}{
		"all nodes, and then all again": {[]int{0, 1, 0, 1}, true},
		"twice on one after the other":  {[]int{0, 0, 1, 1}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, maps := startWithRows(t, 2, func() keyed.Options[row] { return keyed.Options[row]{} })
				for key := range valueCount {
					testutil.Must(t, maps[0].Do(t.Context(), fmt.Sprint(key), increment))
				}
				c.Restart(0)

				db := newTable()
				for _, node := range test.order {
					testutil.Must(t, maps[node].Each(t.Context(), db.copyFrom))
					if node == 0 {
						time.Sleep(45 * time.Second)
					}
				}
				if got := db.total(); (got == valueCount) != test.complete {
					t.Errorf("the database has %d of %d values; want all: %t", got, valueCount, test.complete)
				}
			})
		})
	}
}

func TestSaveWithAVersionLosesNoChangeInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := newTable()
		c, maps := startWithRows(t, 4, db.options)
		var acknowledged, refused atomic.Int64
		var clients sync.WaitGroup
		for _, m := range maps {
			clients.Go(func() {
				for range 60 {
					time.Sleep(300 * time.Millisecond)
					if m.Do(t.Context(), "cart", increment) == nil {
						acknowledged.Add(1)
					} else {
						refused.Add(1)
					}
				}
			})
		}

		time.Sleep(2 * time.Second)
		c.Partition([]int{0}, []int{1, 2, 3})
		time.Sleep(15 * time.Second)
		c.Heal()
		clients.Wait()

		if got, want := int64(db.total()), acknowledged.Load(); got != want {
			t.Errorf("the database has %d of %d acknowledged changes", got, want)
		}
		if refused.Load() == 0 {
			t.Error("no Save has failed, so the two sides haven't both written")
		}
	})
}

// 20 nodes send their database twice as many queries as it can answer.
func TestMaxQueriesWithManyNodes(t *testing.T) {
	const (
		nodes, poolSize  = 20, 10
		queriesPerSecond = 400
		timeout          = time.Second
		maxQueries       = min(2*poolSize, int(queriesPerSecond*timeout/2/time.Second)/nodes)

		workers   = 4
		queryTime = workers * time.Second / queriesPerSecond
		capacity  = queriesPerSecond / 2 // calls a second, because each needs a Load and a Save
		warmUp    = 6                    // seconds
		measured  = 4
	)
	synctest.Test(t, func(t *testing.T) {
		database := make(chan struct{}, workers)
		c, maps := startWithRows(t, nodes, func() keyed.Options[row] {
			pool := make(chan struct{}, poolSize)
			query := func(ctx context.Context) error {
				return holding(ctx, pool, func() error {
					return holding(ctx, database, func() error { time.Sleep(queryTime); return nil })
				})
			}
			return keyed.Options[row]{
				MaxQueries: maxQueries,
				Load:       func(ctx context.Context, _ string) (row, error) { return row{}, query(ctx) },
				Save:       func(ctx context.Context, _ string, _ *row) error { return query(ctx) },
			}
		})

		var inTime atomic.Int64
		var calls sync.WaitGroup
		for i := range (warmUp + measured) * 2 * capacity {
			key, began := fmt.Sprint(i), time.Now()
			m := maps[ownerOf(t, c, key)]
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				err := m.Do(ctx, key, increment)
				clientWaits := time.Since(began) < timeout*5/4 // the guide gives clients a longer timeout than calls
				if err == nil && clientWaits && i >= warmUp*2*capacity {
					inTime.Add(1)
				}
			})
			time.Sleep(time.Second / (2 * capacity))
		}
		calls.Wait()

		if got := inTime.Load() / measured; got < capacity*3/4 {
			t.Errorf("%d calls a second succeed in time; the database could serve %d", got, capacity)
		}
	})
}

// holding calls f once it has one of the slots.
func holding(ctx context.Context, slots chan struct{}, f func() error) error {
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
		return f()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A cartStore is a table with the functions that the guide names.
type cartStore struct{ *table }

type Cart = row

func (s cartStore) Load(ctx context.Context, key string) (Cart, error) {
	cart, err := s.load(ctx, key)
	if cart.Version == 0 {
		return cart, keyed.ErrNotFound
	}
	return cart, err
}

func (s cartStore) Save(ctx context.Context, key string, c *Cart) error { return s.save(ctx, key, c) }

func (s cartStore) Delete(_ context.Context, key string, _ *Cart) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.rows, key)
	return nil
}

func TestCrashLosesNoSavedCart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := cartStore{newTable()}
		var all [2]*keyed.Map[Cart]
		c := clustertest.Start(t, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			sup := n.Supervisor
			carts, err := keyed.New(sup, "carts", keyed.Options[Cart]{
				Load:       store.Load,   // returns keyed.ErrNotFound if there's no row
				Save:       store.Save,   // runs after your function returns nil
				Delete:     store.Delete, // runs after it returns keyed.Delete
				MaxValues:  100_000,      // a full node evicts values instead of refusing keys
				MaxQueries: 20,           // start with twice the size of your connection pool
			})
			testutil.Must(t, err)
			all[n.Index] = carts
		}})

		testutil.Must(t, all[0].Do(t.Context(), "ann", increment))
		c.Crash(0)
		testutil.Must(t, all[1].Do(testutil.Within(t, 2*time.Second), "ann", increment))
		if got := store.total(); got != 2 {
			t.Errorf("the cart has %d items; want 2", got)
		}
		testutil.Must(t, all[1].Do(t.Context(), "ann", func(*Cart) error { return keyed.Delete }))
		if got := store.total(); got != 0 {
			t.Errorf("the deleted cart has %d items", got)
		}
	})
}
