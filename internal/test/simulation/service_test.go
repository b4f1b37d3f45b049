package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// This file has what a node does with its mesh, and checks requests and owners.

const (
	// A client is busiest just after a change, when most can go wrong.
	firstClientPause = 20 * time.Millisecond
	lastClientPause  = 5 * time.Second

	lookUpTime     = 10 * time.Millisecond
	slowLookUpTime = 2 * time.Second // so that whatever ends a link is likely to meet a request
)

// A service is the part of a process that only exists on a mesh.
type service struct {
	mesh   *mesh.Mesh
	secret string

	ready          bool // according to its own members
	hasJoined      bool // the node has been ready
	hasFoundOthers bool // the node is ready, and has had a link since
	draining       bool

	mayBeRemoved  bool
	inGrace       bool      // the node may be removed, and its own grace period runs or is over
	lastRemovable time.Time // when mayBeRemoved was last true

	hadLink     map[*process]bool      // the processes with which the node has had a steady link
	lostToReset map[*process]time.Time // when a reset last broke such a link
	redialHit   map[*process]bool      // the latest reset came before that link was back

	frozen bool
	thawed time.Time

	clients   sync.WaitGroup
	requests  int
	ownGaps   int                // the gaps from this node itself
	published []time.Time        // when each message was published
	feeds     map[*process]*feed // by publisher
}

func (p *process) startService() {
	w := p.world
	p.hadLink, p.lostToReset = map[*process]bool{}, map[*process]time.Time{}
	p.redialHit = map[*process]bool{}
	if err := errors.Join(p.mesh.Respond("get", lookUp), p.serveWait()); err != nil {
		w.t.Fatal(err)
	}
	for _, j := range w.jobs {
		if j.offeredOn[p.machine] {
			j.offer(p)
		}
	}

	p.subscribe()
	changed := make(chan struct{}, 1)
	w.tasks.Go(func() {
		defer close(changed)
		for members := range p.sup.WatchMembers(p.ctx) {
			p.observeMembers(members)
			select {
			case changed <- struct{}{}:
			default:
			}
			if members.Self().State == transport.Stopping {
				return
			}
		}
	})

	p.clients.Go(func() {
		for pause := firstClientPause; ; {
			select {
			case _, open := <-changed:
				if !open {
					return
				}
				pause = firstClientPause
			case <-time.After(pause):
				pause = min(4*pause, lastClientPause)
			}
			p.work(pause == lastClientPause)
		}
	})
	w.tasks.Go(p.clients.Wait)
}

func (p *process) observeMembers(members cluster.Members) {
	w := p.world
	w.mu.Lock()
	defer w.mu.Unlock()

	w.lastEvent = time.Now()
	if ready := members.Self().State == transport.Ready; ready != p.ready && p.running() {
		if ready && len(members.All()) == 1 {
			p.checkJoinsAlone()
		}
		p.setReady(ready)
		p.beginFeeds()
	}
}

// work does what a node does for a client, if the node is ready: it publishes, and asks a key's owner.
func (p *process) work(slow bool) {
	w := p.world
	w.mu.Lock()
	defer w.mu.Unlock()
	if !p.ready || p.draining || !p.running() {
		return
	}
	p.publishNext(0, 0)

	p.requests++
	key, began := fmt.Sprint(p.machine, "/", p.requests), time.Now()
	if slow {
		key = "slow/" + key
	}

	p.clients.Go(func() {
		err := p.get(key)

		w.mu.Lock()
		defer w.mu.Unlock()
		if err != nil && p.running() {
			if w.update(); w.calm() && !w.calmSince.After(began) {
				w.failf("requests: %s can't get %q: %v", p, key, err)
			}
		}
	})
}

// get asks the owner of a key, once. It returns nil if this node is not ready. The caller doesn't hold mu.
func (p *process) get(key string) error {
	members := p.sup.Members()
	if members.Self().State != transport.Ready {
		return nil
	}
	owner, err := members.Owner(key)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(p.ctx, slowLookUpTime+reaction)
	defer cancel()
	value, err := p.mesh.Request(ctx, owner.Node, "get", []byte(key))
	if err == nil && string(value) != key {
		return fmt.Errorf("%s answers %q", owner.Node, value)
	}
	return err
}

func lookUp(_ context.Context, request mesh.Message) ([]byte, error) {
	if request.Data[0] == 's' {
		time.Sleep(slowLookUpTime)
	} else {
		time.Sleep(lookUpTime)
	}
	return request.Data, nil
}

// owners returns the owners of some keys.
func (p *process) owners() (owners []cluster.Node) {
	members := p.sup.Members()
	for _, key := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
		owner, _ := members.Owner(key) // there may be no ready member
		owners = append(owners, owner.Node)
	}
	return owners
}

// inspectOwners checks that the ready nodes of a calm cluster agree a moment after each change.
func (p *process) inspectOwners() {
	w := p.world
	if time.Since(w.lastEvent) < reaction {
		return
	}

	for _, q := range w.running() {
		if q != p && p.hasSteadyLink(q) {
			p.hadLink[q] = true
		}
		if w.calm() && p.ready && q.ready && q.index < p.index {
			p.checkSameOwners(q)
		}
	}
}

func (p *process) checkSameOwners(q *process) {
	if here, there := p.owners(), q.owners(); !slices.Equal(here, there) {
		p.world.failf("owners: %s has %v, but %s has %v", p, here, q, there)
	}
}

// checkOutcomes checks owners, singletons and requests among the nodes that this one sees, once the
// cluster has settled. That includes each side of a partition.
func (p *process) checkOutcomes() {
	w, nodes := p.world, p.neighborhood()
	var members []*process
	for _, n := range nodes {
		q := w.processAt(n)
		if !slices.Equal(q.neighborhood(), nodes) {
			return // that takes several missing links, and then nothing is promised
		}
		p.checkSameOwners(q)
		members = append(members, q)
	}

	for _, j := range w.jobs {
		j.checkSettled(members)
	}
	if len(p.linked) < len(nodes)-1 {
		return // nothing is forwarded
	}
	for _, key := range []string{"a", "b", "c"} {
		p.clients.Go(func() { p.mustGet(key) })
	}
}

// mustGet fails unless the request succeeds, or a step gets in its way.
func (p *process) mustGet(key string) {
	w, began := p.world, time.Now()
	err := p.get(key)

	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil && p.running() && w.lastChange.Before(began) {
		w.failf("requests: %s can't get %q after the cluster has settled: %v", p, key, err)
	}
}
