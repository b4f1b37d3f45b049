package guides_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/strategytest"
)

func TestStrategiesFollowTheContract(t *testing.T) {
	for name, newStrategy := range map[string]func(*expiringStore, chan struct{}) cluster.Strategy{
		"polling": func(s *expiringStore, _ chan struct{}) cluster.Strategy { return polling(s) },
		"pushed":  func(s *expiringStore, changed chan struct{}) cluster.Strategy { return pushed(s.List, changed) },
		"healthy": func(s *expiringStore, _ chan struct{}) cluster.Strategy { return pollHealthy(s) },
		"hosts":   func(s *expiringStore, _ chan struct{}) cluster.Strategy { return pollHosts(hostsOf{s}) },
		"registered": func(s *expiringStore, _ chan struct{}) cluster.Strategy {
			s.ignoresCancel = true
			return registered{s}
		},
	} {
		newSource := func(_ testing.TB, nodes ...cluster.Node) strategytest.Source {
			store, changed := &expiringStore{listed: nodes}, make(chan struct{}, 1)
			return strategytest.Source{
				Strategy: newStrategy(store, changed),
				Set: func(nodes ...cluster.Node) {
					store.set(nodes...)
					select {
					case changed <- struct{}{}:
					default:
					}
				},
				Faults: map[string]strategytest.Fault{"down": fault(&store.down), "frozen": fault(&store.frozen)},
			}
		}
		t.Run(name, func(t *testing.T) {
			// A second after a failure, the suite stops the strategy early in its next lookup.
			harness := strategytest.Harness{New: newSource, Bubble: true, Quiet: time.Second}
			harness.NeverComplete = name == "healthy"
			strategytest.Test(t, harness)
		})
	}
}

func fault(active *atomic.Bool) strategytest.Fault {
	return strategytest.Fault{Break: func() { active.Store(true) }, Mend: func() { active.Store(false) }}
}

// An expiringStore is a registry that can fail or freeze.
type expiringStore struct {
	entries       sync.Map // maps each registered node to the time at which its entry expires
	down, frozen  atomic.Bool
	ignoresCancel bool // as in go-redis, only its deadline ends a call that has begun

	mu     sync.Mutex
	listed []cluster.Node // these never expire
}

func (s *expiringStore) set(nodes ...cluster.Node) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listed = nodes
}

// reach returns nil if a call gets through to the store.
func (s *expiringStore) reach(ctx context.Context) error {
	if s.down.Load() {
		return errors.New("the store is down")
	}
	if s.frozen.Load() && ctx.Err() == nil {
		if deadline, ok := ctx.Deadline(); ok && s.ignoresCancel {
			time.Sleep(time.Until(deadline))
		}
		<-ctx.Done()
	}
	return ctx.Err()
}

func (s *expiringStore) Put(ctx context.Context, n cluster.Node, ttl time.Duration) error {
	if err := s.reach(ctx); err != nil {
		return err
	}
	s.entries.Store(n, time.Now().Add(ttl))
	return nil
}

func (s *expiringStore) Delete(ctx context.Context, n cluster.Node) error {
	if err := s.reach(ctx); err != nil {
		return err
	}
	s.entries.Delete(n)
	return nil
}

func (s *expiringStore) List(ctx context.Context) (nodes []cluster.Node, _ error) {
	if err := s.reach(ctx); err != nil {
		return nil, err
	}
	for n, expires := range s.entries.Range {
		if time.Now().Before(expires.(time.Time)) {
			nodes = append(nodes, n.(cluster.Node))
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	return append(nodes, s.listed...), nil
}

func (s *expiringStore) Hosts(ctx context.Context, _ string) ([]cluster.Node, error) {
	return s.List(ctx)
}

func (s *expiringStore) HealthyNodes(ctx context.Context, _ string) ([]cluster.Node, error) {
	return s.List(ctx)
}
