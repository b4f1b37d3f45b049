package keyed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"

	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// This file connects the table with the mesh: it passes on the members, sends requests, and answers those of peers.

// locked calls f under mu, after giving the table the current members, and starting to meet the new ones. Code that
// doesn't depend on the members may take mu directly.
func (m *Map[V]) locked(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if current := m.sup.Members(); current != m.members {
		m.members = current
		m.table.setMembers(current.All(), hidden.Get(m.sup).Transport.Snapshot().Ended)
		for _, p := range m.table.peers {
			m.updateList(p)
		}
	}
	if m.left && hidden.Get(m.sup).Tracker.Belongs() {
		m.left = false // a removal has ended
	}

	epoch := m.table.epoch
	f()
	if m.table.epoch != epoch { // any value may have changed on the other side of a split
		m.wakeAllViewers()
	}
}

// updateList asks for a peer's list in the background, if the table needs it. The caller holds mu.
func (m *Map[V]) updateList(p *peer) {
	if m.listing[p] || !m.table.needsList(p) || m.life.Err() != nil {
		return
	}
	m.listing[p] = true
	m.background.Go(func() {
		_ = retry(m.life, func() error { return m.askForList(p) }) // fails only when the map ends
	})
}

// askForList makes one attempt. It returns errAgain if the table still needs the list.
func (m *Map[V]) askForList(p *peer) error {
	var q message
	m.locked(func() { q = m.table.requestList(p) })
	reply, err := m.ask(m.life, q)

	var result error = errAgain
	m.locked(func() {
		switch {
		case err == nil:
			m.table.setList(p, reply)
		case errors.Is(err, errNoMap):
			m.table.setNoMap(p)
		case !errors.Is(err, errAgain):
			m.table.setNoList(p)
		}

		if !m.table.needsList(p) {
			delete(m.listing, p)
			result = nil
		}
	})
	return result
}

// askAll sends one or more requests at once. It fails if any of them does.
func (m *Map[V]) askAll(ctx context.Context, requests []message) ([]message, error) {
	replies, errs := make([]message, len(requests)), make([]error, len(requests))
	var others sync.WaitGroup
	for i := 1; i < len(requests); i++ {
		others.Go(func() { replies[i], errs[i] = m.ask(ctx, requests[i]) })
	}
	replies[0], errs[0] = m.ask(ctx, requests[0])
	others.Wait()
	return replies, cmp.Or(errs...)
}

// ask sends a request. Its error has only the text of the mesh's error. Otherwise, if a responder returned the error
// of Do, its caller might take that for a failure of its own request.
func (m *Map[V]) ask(ctx context.Context, q message) (message, error) {
	var hop transport.Member
	m.locked(func() { hop = m.nextHop(q) })
	if hop.Node == "" {
		return message{}, fmt.Errorf("no link leads to the instance %.64q (%w)", q.To, errAgain)
	}

	data, err := m.sup.Mesh().Request(ctx, hop.Node, m.subject, encodeMessage(q))
	remote, _ := errors.AsType[*mesh.RemoteError](err)
	switch {
	case err == nil:
		return decodeMessage(data)
	case errors.Is(err, errNoMap), errors.Is(err, mesh.ErrNoHandler) && hop.Instance == q.To:
		return message{}, fmt.Errorf("a member has no such map (%w, %w)", errNoMap, errAgain)
	case errors.Is(err, mesh.ErrTooLarge), remote != nil && remote.Code != errAgain:
		return message{}, errors.New(err.Error())
	}
	return message{}, fmt.Errorf("%s (%w)", err.Error(), errAgain)
}

// nextHop returns a request's receiver if that is linked. Otherwise it returns a peer that may be able to pass the
// request on, or the zero Member. A request is passed on only once. The caller holds mu.
func (m *Map[V]) nextHop(q message) transport.Member {
	to := m.table.peers[q.To]
	if to != nil && to.Linked {
		return to.Member
	}

	var relays []*peer
	for _, p := range m.table.peers {
		if p.Linked && p.presence != absent {
			relays = append(relays, p)
		}
	}
	if to == nil || q.From != m.table.self || len(relays) == 0 {
		return transport.Member{}
	}
	return relays[rand.N(len(relays))].Member // so that the next attempt may try another
}

// respond is the responder of the map's subject.
func (m *Map[V]) respond(ctx context.Context, msg mesh.Message) ([]byte, error) {
	q, err := decodeMessage(msg.Data)
	if err != nil {
		return nil, m.wrap(fmt.Errorf("malformed request: %w", err))
	}

	reply, err := m.answer(ctx, q)
	if interrupted := err != nil && ctx.Err() != nil; interrupted || errors.Is(err, errLeft) {
		return nil, errAgain
	}
	return encodeMessage(reply), err
}

func (m *Map[V]) answer(ctx context.Context, q message) (reply message, err error) {
	var forOther bool
	m.locked(func() { forOther, err = q.To != m.table.self, m.table.checkSender(q) })
	switch {
	case forOther:
		return m.ask(ctx, q)
	case err != nil:
		return message{}, err
	case q.Op == opTake:
		return message{}, m.take(ctx, q.Key)
	case q.Op == opWant:
		if err := m.inUse.lock(ctx, q.Key); err != nil {
			return message{}, err
		}
		defer m.inUse.unlock(q.Key) // until the table has answered, no value can become usable
		if err := m.freeze(q.Key); err != nil {
			return message{}, err
		}
	}

	m.locked(func() {
		if reply, err = m.table.answer(q); err == nil {
			m.updateList(m.table.peers[q.From])
		}
	})
	return reply, err
}
