package defaults_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/seeds"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy"
)

// TestWithALease checks the same promises with a store that fails, hangs, and loses replies. With odd seeds, all replicas
// share the lease, so even a long partition must have one leader. With even ones, each has one of two leases or none, as
// in a deploy that changes the option.
func TestWithALease(t *testing.T) {
	testutil.SkipUnlessLong(t)
	seeds.Run(t, chosenSeeds(), func(t *testing.T, seed uint64) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, seed)
			w.verbose, w.stores = seeds.Single(), []*store{{}}
			if seed%2 == 0 {
				w.stores = []*store{w.stores[0], w.stores[0], w.stores[0], w.stores[0], {}, nil}
			}

			w.run(pick(w, 2, 2, 2, 3, 4, 4), 3, func() {
				w.sleep(pick(w, 0, 20*time.Second, 20*time.Second)) // for new replicas to pledge
				w.breakStores()
				defer w.locked(func() bool { w.storeFaults = nil; return true })
				if len(w.stores) == 1 && w.rand.IntN(8) == 0 {
					w.locked(func() bool { w.losesWrites = true; return true })
					w.partition(12 * time.Minute)
					w.noteLoss()
				} else {
					w.randomEpisode()
				}
			})
		})
	})
}

// A store holds a lease. The world's mutex guards it.
type store struct{ text string }

// A storeFault affects some replicas' calls for a while.
type storeFault struct {
	kind        string
	replicas    []*replica // nil means all, including new ones
	from, until time.Time
}

// breakStores plans faults for the next 100 seconds. A majority that can't renew for much longer is taken for dead.
func (w *world) breakStores() {
	for range w.rand.IntN(4) {
		f := storeFault{kind: pick(w, "fails", "hangs", "loses replies", "is late"), from: time.Now().Add(w.upTo(15 * time.Second))}
		f.until = f.from.Add(w.upTo(85 * time.Second))
		if all := w.shuffled(w.onSide(0)); w.rand.IntN(3) > 0 {
			f.replicas = all[:1+w.rand.IntN(len(all))]
		}
		w.notef("the store %s for %v, from %s until %s", f.kind, f.replicas, f.from.Sub(w.began), f.until.Sub(w.began))
		w.locked(func() bool { w.storeFaults = append(w.storeFaults, f); return true })
	}
}

// newLease returns the lease of a new replica, or nil.
func (w *world) newLease(r *replica) strategy.Lease {
	if len(w.stores) == 0 {
		return nil
	}
	i := w.rand.IntN(len(w.stores))
	w.notef("%s has the store %d", r, slices.Index(w.stores, w.stores[i]))
	if w.stores[i] == nil {
		return nil
	}
	return lease{r, w.stores[i]}
}

// A lease is one replica's way to a store.
type lease struct {
	replica *replica
	store   *store
}

func (l lease) fault() string {
	r, w := l.replica, l.replica.world
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.dead || r.frozen {
		return "hangs"
	}
	for _, f := range w.storeFaults {
		if time.Since(f.from) >= 0 && time.Until(f.until) > 0 && (f.replicas == nil || slices.Contains(f.replicas, r)) {
			return f.kind
		}
	}
	return ""
}

func (l lease) Swap(ctx context.Context, _, old, next string) (string, error) {
	fault, w, delay := l.fault(), l.replica.world, 3*time.Millisecond
	switch fault {
	case "fails":
		return "", errors.New("the store is down")
	case "is late":
		delay = 12 * time.Second
	}

	reply := make(chan string, 1)
	if fault != "hangs" {
		w.tasks.Go(func() {
			time.Sleep(delay)
			w.mu.Lock()
			defer w.mu.Unlock()
			if l.store.text == old {
				if l.store.text = next; next != old {
					w.notefLocked("the lease is %q", next)
				}
			}
			if fault != "loses replies" {
				reply <- l.store.text
			}
		})
	}

	select {
	case text := <-reply:
		return text, nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}
