package simulation_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// This file has the step that restarts nodes the way examples/cache does, and what is promised
// meanwhile: no request fails, and the job neither runs twice nor pauses for long.

const (
	balancerDelay   = 500 * time.Millisecond // until the load balancer notices a node's state
	requestInterval = 130 * time.Millisecond // of each node
	maxJobPause     = time.Second
)

// A deployment is a rolling restart that is under way.
type deployment struct {
	ctx     context.Context // ends the load
	clients sync.WaitGroup
}

// deploy restarts some nodes one by one, under load. It first waits for the cluster to settle,
// and does nothing if the cluster isn't whole after earlier faults; see isWhole.
func (w *world) deploy() {
	w.repair()
	w.publish()
	w.settle()
	if !w.isWhole() {
		return
	}

	w.notef("a rolling restart begins")
	ctx, cancel := context.WithCancel(w.t.Context())
	d := &deployment{ctx: ctx}
	w.deployment = d
	defer func() {
		cancel()
		w.unlocked(d.clients.Wait)
		w.deployment = nil
	}()

	stopRequests := map[*process]func(){}
	for _, p := range w.running() {
		stopRequests[p] = d.sendRequests(p.service)
	}
	for _, m := range w.shuffled()[:2] {
		if m.running() {
			w.replace(m, stopRequests[m.process])
			d.sendRequests(m.process.service)
			w.sleep(pick(w, 0, 300*time.Millisecond))
		}
	}
	w.sleep(maxJobPause + jobStopTime)
}

// isWhole reports whether all nodes are linked, can find each other after a restart, and are still
// a majority without one of them.
func (w *world) isWhole() bool {
	running := w.running()
	for _, p := range running {
		if len(p.linked) != len(running)-1 {
			return false
		}
	}

	listsRunningNode := func(s *source) bool {
		return slices.ContainsFunc(running, func(p *process) bool { return s.listings[p.machine.index] == listed })
	}
	dropsNode := func(s *source) bool { return slices.Contains(s.listings, gone) || slices.Contains(s.listings, kept) }
	return len(running) > w.majority() && slices.ContainsFunc(w.sources, listsRunningNode) && !slices.ContainsFunc(w.sources, dropsNode)
}

// replace stops the process of a machine and starts another. It returns once the load balancer
// has noticed that the new one is ready.
func (w *world) replace(m *machine, stopRequests func()) {
	old := m.process
	old.service.drain()
	w.sleep(balancerDelay)
	w.unlocked(stopRequests)
	w.stopGracefully(old)
	w.publish()
	w.sleep(pick(w, 0, 30*time.Millisecond, time.Second))

	w.start(m)
	w.publish()

	ctx, cancel := context.WithTimeout(w.t.Context(), noticeTime)
	defer cancel()
	var err error
	w.unlocked(func() { err = m.process.sup.WaitReady(ctx) })
	if err != nil {
		w.failf("members: %s isn't ready: %v", m.process, err)
	}
	w.sleep(balancerDelay)
}

// sendRequests lets clients ask a node for keys. stop waits for the requests that are under way.
func (d *deployment) sendRequests(s *service) (stop func()) {
	ctx, cancel := context.WithCancel(d.ctx)
	done := make(chan struct{})
	d.clients.Go(func() {
		defer close(done)
		for key, tick := 0, time.Tick(requestInterval); ctx.Err() == nil; key++ {
			s.checkRequest(fmt.Sprint(s.machine, key))
			select {
			case <-tick:
			case <-ctx.Done():
			}
		}
	})

	return func() {
		cancel()
		<-done
	}
}

// checkRequest asks for a key, and fails if there is no answer. The caller doesn't hold mu.
func (s *service) checkRequest(key string) {
	if err := s.get(key); err != nil {
		s.world.mu.Lock()
		defer s.world.mu.Unlock()
		s.world.failf("cache: %s can't get %q: %v", s, key, err)
	}
}

// get asks the owner of a key. It skips an owner that has just joined through other nodes and isn't
// linked yet, but never repeats a request.
func (s *service) get(key string) error {
	owners, err := s.sup.Owners(key, 2)
	if err != nil {
		return err
	}
	owner := owners[max(0, slices.IndexFunc(owners, func(m cluster.Member) bool { return m.Linked }))]

	ctx, cancel := context.WithTimeout(s.world.t.Context(), reaction)
	defer cancel()
	value, err := s.sup.Mesh().Request(ctx, owner.Node, "get", []byte(key))
	if err == nil && string(value) != key {
		return fmt.Errorf("%s answers %q", owner.Node, value)
	}
	return err
}

func lookUp(_ context.Context, request mesh.Message) ([]byte, error) {
	time.Sleep(10 * time.Millisecond)
	return request.Data, nil
}

// checkJobPause checks that the job hasn't paused for too long during a rolling restart.
func (w *world) checkJobPause() {
	runs := slices.ContainsFunc(w.processes, func(p *process) bool { return p.service.runsJob })
	if pause := time.Since(w.jobEnded); w.deployment != nil && !runs && pause >= maxJobPause {
		w.failf("singleton: the job has paused for %s", pause)
	}
}
