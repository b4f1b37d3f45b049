package specpeer

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// ErrNoLink means that a link doesn't exist, has ended, or accepts nothing new.
var ErrNoLink = errors.New("specpeer: no link")

// An account identifies a handler of the peer. Flow-control credit is counted for each account.
type account struct {
	requests bool
	depth    uint64
	subject  string
}

func readCredit(r *reader) (account, int) {
	amount := int(r.number(4))
	return account{r.number(1) != 0, r.number(1), r.short()}, amount
}

// handleAnswer handles the frames that concern what this node has sent.
func (p *Peer) handleAnswer(l *link, kind int, r *reader) {
	switch kind {
	case Debt:
		for _, entry := range r.list() {
			a, amount := readCredit(&reader{entry})
			l.inUse[a] += amount
		}
		l.hasDebt = true
	case Credit:
		a, amount := readCredit(r)
		l.inUse[a] = max(l.inUse[a]-amount, 0)
	case Reply:
		id := r.number(8)
		if done, ok := l.pending[id]; ok {
			done <- r.rest
			delete(l.pending, id)
		}
	case Drain:
		l.draining = true
	}

	unconfirmed := false
	for a, amount := range l.inUse {
		unconfirmed = unconfirmed || !a.requests && amount > 0
	}
	if l.draining && !l.sentEnd && !unconfirmed {
		l.sentEnd = true
		l.send(End, p.Growth)
	}
	if l.draining && !l.sentDrained && len(l.pending) == 0 {
		l.sentDrained = true
		l.send(Drained, p.Growth)
	}
	p.changed.Broadcast()
}

// spend waits for flow-control credit, and takes cost bytes of it. It reports false if the link has ended or is
// draining.
func (p *Peer) spend(l *link, a account, cost, limit int) bool {
	for p.links[l.instance] == l && !l.draining {
		if l.hasDebt && l.inUse[a] < limit {
			l.inUse[a] += cost
			return true
		}
		p.changed.Wait()
	}
	return false
}

// A ReplyError is a reply whose status isn't ok.
type ReplyError struct {
	Status int
	Code   string
}

func (e ReplyError) Error() string { return fmt.Sprintf("status %d, code %q", e.Status, e.Code) }

// Request sends a request to a peer, and waits for the reply or the end of the link.
func (p *Peer) Request(node, subject string, header map[string]string, data string) (string, error) {
	var headers strings.Builder
	for key, value := range header {
		headers.WriteString(Short(key) + String(value))
	}

	reply, ok := <-p.sendRequest(node, subject, headers.String(), data)
	if !ok {
		return "", ErrNoLink
	}

	r := reader{reply}
	switch status := int(r.number(1)); status {
	case statusOK:
		return r.rest, nil
	case statusError:
		return "", ReplyError{status, r.short()}
	default:
		return "", ReplyError{Status: status}
	}
}

// sendRequest returns a channel that receives the reply after its ID, or is closed if none will come.
func (p *Peer) sendRequest(node, subject, headers, data string) <-chan string {
	p.mu.Lock()
	defer p.mu.Unlock()

	done := make(chan string, 1)
	links := slices.Collect(maps.Values(p.links))
	if i := slices.IndexFunc(links, func(l *link) bool { return l.node == node }); i >= 0 {
		l := links[i]
		unit := 64 << 20 / l.maxRequests
		if p.spend(l, account{requests: true, subject: subject}, max(len(headers)+len(data), unit), l.maxRequests*unit) {
			l.lastID++
			l.pending[l.lastID] = done
			l.send(Request, U64(l.lastID)+U64(0)+U8(0)+Short(subject)+String(headers)+data)
			return done
		}
	}
	close(done)
	return done
}
