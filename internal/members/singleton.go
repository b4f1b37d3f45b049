package members

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/internal/calls"
	"github.com/libcluster-go/cluster/internal/owner"
	"github.com/libcluster-go/cluster/transport"
)

// Owning a key isn't enough to run its singleton: nodes learn of a change at different times, and
// the old function needs time to return. So the owner
//
//  1. announces a claim,
//  2. waits until no other member has that claim,
//  3. syncs with its peers, and goes back to 2 if that reveals another claim,
//  4. runs the function,
//  5. and withdraws the claim when it no longer owns the key and the function has returned.
//
// Of two nodes that claim at once, at least one sees the other in step 3. They can't wait for
// each other forever: both compute the same ranking, so one of them finds that it isn't the
// owner.

// The pause before a function is run again doubles between these. A run that has lasted for
// maxBackoff resets it.
const (
	minBackoff = 100 * time.Millisecond
	maxBackoff = 30 * time.Second
)

// maxSingletons is how many claims the mesh carries. It limits the calls of RunSingleton, because
// any node may come to own all keys.
const maxSingletons = 1024

// dialTime is enough for a dial whose first packets are lost.
const dialTime = 3 * time.Second

// A singleton is one call of RunSingleton.
type singleton struct {
	tracker    *Tracker
	key        string
	claim      transport.Claim
	minMembers int
	run        func(context.Context)
}

// RunSingleton runs a function whenever this node owns the key and sees at least minMembers
// members. It returns nil once ctx is done or the node is stopping, and the function has returned.
func (t *Tracker) RunSingleton(ctx context.Context, key string, minMembers int, run func(context.Context)) error {
	if err := t.register(key); err != nil {
		return err
	}
	defer t.unregister(key)

	s := &singleton{t, key, transport.Claim(owner.Hash(key)), minMembers, run}
	err := t.checkClaims()
	for {
		// A call that has failed because of the stop is not an error.
		if ctx.Err() != nil || received(t.stopped) || t.current().stopping() {
			return nil
		}
		if err != nil {
			return err
		}

		err = s.step(ctx)
	}
}

// step runs the singleton if it belongs on this node, and otherwise waits. It returns when that
// may have changed.
func (s *singleton) step(ctx context.Context) error {
	t := s.tracker
	switch now := t.current(); {
	case errors.Is(now.err, errors.ErrUnsupported):
		return now.err
	case s.belongsHere(now):
		return s.serve(ctx)
	case s.isOwner(now):
		s.log().Info("singleton waits for more members", "members", len(now.All), "min_members", s.minMembers)
		t.await(ctx, func(now *snapshot) bool { return !s.isOwner(now) || s.belongsHere(now) })
	default:
		t.await(ctx, func(now *snapshot) bool {
			return s.isOwner(now) || now.stopping() || errors.Is(now.err, errors.ErrUnsupported)
		})
	}
	return nil
}

func (s *snapshot) stopping() bool { return s.Self().State == transport.Stopping }

func (s *singleton) isOwner(now *snapshot) bool {
	m, err := now.Owner(s.key)
	return err == nil && m.Self
}

func (s *singleton) belongsHere(now *snapshot) bool {
	return s.isOwner(now) && len(now.All) >= s.minMembers
}

func (s *singleton) mayStart(now *snapshot) bool {
	return s.belongsHere(now) && !slices.Contains(now.claims, s.claim)
}

// serve holds the claim for as long as the singleton belongs on this node.
func (s *singleton) serve(ctx context.Context) error {
	t := s.tracker
	if err := t.addClaim(s.claim); err != nil {
		return err
	}
	defer t.removeClaim(s.claim)

	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() {
		t.await(ctx, func(now *snapshot) bool { return !s.belongsHere(now) })
		cancel()
	})

	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		ok, err := s.awaitTurn(ctx)
		if !ok {
			return err
		}

		began := time.Now()
		s.call(ctx)
		if time.Since(began) >= maxBackoff {
			backoff = minBackoff
		}

		select {
		case <-time.After(backoff):
		case <-ctx.Done():
			return nil
		}
	}
}

// awaitTurn is steps 2 and 3. It reports whether the function may start.
func (s *singleton) awaitTurn(ctx context.Context) (bool, error) {
	t := s.tracker
	minLinked := s.minMembers
	for t.await(ctx, s.mayStart) != nil {
		err := t.announcer.Sync(ctx)
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			return false, err
		}

		// The notification of a change that Sync has revealed may not have arrived yet. Links
		// are counted only now, because Sync has waited for the dead ones to end.
		now := t.refresh()
		if s.mayStart(now) && now.linked >= minLinked {
			return true, nil
		}

		minLinked = s.minMembers
		if s.awaitLinks(ctx) {
			minLinked = now.linked // a link may be cut for good, so wait again only if even fewer are left
		}
	}
	return false, nil
}

// awaitLinks waits up to linkTime until minMembers members are linked, not just known. It reports
// false as soon as the function may no longer start.
//
// While a partition begins or heals, this node may know enough members, but not the one that runs
// the function on the other side. Two nodes that are each linked with a majority have a peer in
// common.
func (s *singleton) awaitLinks(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, s.tracker.linkTime())
	defer cancel()
	now := s.tracker.await(ctx, func(now *snapshot) bool { return now.linked >= s.minMembers || !s.mayStart(now) })
	return now == nil || s.mayStart(now)
}

// linkTime returns how long the links take to follow a partition. When it heals, they have to be
// dialled. When it begins, they end up to a heartbeat apart, and the news has to arrive.
func (t *Tracker) linkTime() time.Duration {
	if reporter, ok := t.announcer.(transport.HeartbeatReporter); ok {
		return max(dialTime, reporter.Heartbeat()+time.Second)
	}
	return dialTime
}

// call runs the function once, and survives its panic.
func (s *singleton) call(ctx context.Context) {
	s.log().Info("singleton started")

	var call calls.Calls
	var err error
	call.Start("the function", func() error { s.run(ctx); return nil }, func(result error) { err = result })
	call.Wait()

	var panicked *calls.PanicError
	switch {
	case errors.As(err, &panicked):
		s.log().Error("singleton failed", "error", err, "stack", string(panicked.Stack))
	case err != nil:
		s.log().Error("singleton failed", "error", err)
	case ctx.Err() == nil:
		s.log().Warn("singleton returned before its context ended, and will be run again")
	default:
		s.log().Info("singleton stopped")
	}
}

// log logs a line unless the function has outlived the supervisor, whose log is then closed.
func (s *singleton) log() *slog.Logger {
	if s.tracker.left.Load() {
		return slog.New(slog.DiscardHandler)
	}
	return s.tracker.log.With("key", s.key)
}

func (t *Tracker) register(key string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.singletons[key] {
		return errors.New("another call on this node has the same key; give each singleton its own")
	}
	if len(t.singletons) == maxSingletons {
		return fmt.Errorf("this node has %d singletons, which is the maximum; let one of them do several jobs", maxSingletons)
	}
	t.singletons[key] = true
	return nil
}

func (t *Tracker) unregister(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.singletons, key)
	t.changed.Ring()
}

// probeClaims announces a dummy claim. If the transport doesn't support claims, every node
// then fails at the start, instead of only the owner failing later.
func (t *Tracker) probeClaims() error {
	if err := t.addClaim(0); err != nil {
		return err
	}
	t.removeClaim(0)
	return nil
}

func (t *Tracker) addClaim(c transport.Claim) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.announced.State == transport.Stopping {
		return ErrStopping
	}

	next := t.announced
	next.Claims = append(slices.Clone(next.Claims), c)
	slices.Sort(next.Claims)
	if err := t.announcer.Announce(next); err != nil {
		return fmt.Errorf("announcing the claim: %w", err)
	}
	t.announced = next
	return nil
}

func (t *Tracker) removeClaim(c transport.Claim) {
	t.mu.Lock()
	defer t.mu.Unlock()

	i := slices.Index(t.announced.Claims, c)
	t.announced.Claims = slices.Delete(slices.Clone(t.announced.Claims), i, i+1)
	_ = t.announcer.Announce(t.announced) // a transport that is closed has no claims any more
}
