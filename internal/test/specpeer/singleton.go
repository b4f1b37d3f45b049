package specpeer

import (
	"context"
	"maps"
	"slices"
	"time"
)

// The stages of an offer.
const (
	offering = iota
	candidate
	claiming
	running
)

const (
	settleDelay = 200 * time.Millisecond
	// patience is how long a node waits for a better candidate to start a singleton: twice DownAfter.
	patience = 20 * time.Second
)

// A job is a singleton that this node is willing to run. The peer's mutex guards its fields.
type job struct {
	run       func(context.Context)
	stop      context.CancelFunc // cancels the singleton's function; set once that has been started
	stage     int
	withdrawn bool
	idleSince time.Time // when this node could first run the singleton, or last saw another member about to

	round uint64  // the number of the round trip that checks that no other member is starting the singleton
	asked []*link // the links whose peers must answer before this node starts the singleton
}

// Offer volunteers this node to run a singleton, even as the only member. run is called whenever this node starts it,
// and must return when ctx is done.
func (p *Peer) Offer(singleton string, run func(ctx context.Context)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.jobs[singleton] = &job{run: run}
}

// Withdraw stops a singleton. Once its function has returned, this node no longer volunteers to run it.
func (p *Peer) Withdraw(singleton string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.jobs[singleton].withdrawn = true
}

func (p *Peer) encodeOffers() string {
	var offers []string
	for _, singleton := range slices.Sorted(maps.Keys(p.jobs)) {
		offers = append(offers, Short(singleton)+U8(p.jobs[singleton].stage)+U16(1)+p.Growth)
	}
	return List(offers...)
}

// rivals summarizes how other members compete with this node to run a singleton.
type rivals struct {
	claim     bool // another member runs the singleton, or is about to start it
	win       bool // another member that runs or is starting the singleton has priority over this node
	outranked bool // another member is a better candidate than this node
}

func (p *Peer) rivalsFor(singleton string, ownStage int) (r rivals) {
	ownScore := Score(name(p.Node), singleton)
	for _, m := range p.members() {
		if m.Instance == p.Instance {
			continue
		}

		record, smaller := decodeRecord(m.Record), m.Instance < p.Instance
		switch stage := record.stages[singleton]; {
		case stage >= claiming:
			r.claim = true
			r.win = r.win || stage > ownStage || stage == ownStage && smaller
		case stage == candidate && record.ready:
			score := Score(record.identity, singleton)
			r.outranked = r.outranked || score > ownScore || score == ownScore && smaller
		}
	}
	return r
}

// advance takes the next step in the election for a singleton, which may start or stop it on this node.
func (p *Peer) advance(singleton string, j *job) {
	others := p.rivalsFor(singleton, j.stage)
	if others.claim || j.stage != candidate {
		j.idleSince = time.Now()
	}

	switch {
	case j.stage == running:
		if j.withdrawn || others.win {
			j.stop()
		}
	case j.withdrawn:
		delete(p.jobs, singleton)
	case !p.ready:
	case j.stage == offering, j.stage == claiming && others.win:
		j.stage = candidate
	case j.stage == claiming:
		if p.synced(j) && !others.claim {
			p.startJob(j)
		}
	case time.Since(j.idleSince) >= patience, time.Since(j.idleSince) >= settleDelay && !others.outranked:
		p.round++
		j.stage, j.round, j.asked = claiming, p.round, slices.Collect(maps.Values(p.links))
	}
}

// synced reports whether each peer has confirmed that it knows this node is about to start the singleton, or has lost
// its link.
func (p *Peer) synced(j *job) bool {
	return !slices.ContainsFunc(j.asked, func(l *link) bool { return p.links[l.instance] == l && l.answered < j.round })
}

// ask sends a sync frame if a singleton waits for one. It asks the peer to confirm this node's state, so update must
// have sent that before.
func (p *Peer) ask(l *link) {
	if l.asked < p.round && l.answered == l.asked {
		l.asked = p.round
		l.send(Sync, U64(p.round)+List()+p.Growth)
	}
}

func (p *Peer) startJob(j *job) {
	ctx, stop := context.WithCancel(p.ctx)
	j.stage, j.stop = running, stop
	p.running.Go(func() {
		defer stop()
		j.run(ctx)

		p.mu.Lock()
		defer p.mu.Unlock()
		j.stage = offering
	})
}
