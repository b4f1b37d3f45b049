package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libcluster-go/cluster"
)

// A naming is how a source names the machines.
type naming string

const (
	byAddress  naming = "address"
	byNodeName naming = "name@address"
	byPublicIP naming = "public address"
	byHostName naming = "host name"
	byService  naming = "one host name for all"
	byBalancer naming = "a balancer"
)

// A listing is what a source says about one machine.
type listing string

const (
	listed   listing = "listed"
	unlisted listing = "unlisted"
	kept     listing = "kept"
)

// A condition is how a source is doing.
type condition string

const (
	working   condition = "works"
	failing   condition = "reports an error"
	malformed condition = "has only malformed records"
	partial   condition = "gives empty partial answers"
	empty     condition = "lists nobody"
	elsewhere condition = "lists only another set of machines, which are down"
	returning condition = "makes Run return an error"
	panicking condition = "makes Run panic"
)

// A probe is how a source decides which listed machines are serving. It looks after each step.
type probe string

const (
	noProbe      probe = "none"
	readyProbe   probe = "the ready ones"
	runningProbe probe = "all that run"
)

func (p probe) passes(m *machine) bool {
	if p == noProbe || !m.running() {
		return false
	}
	return p == runningProbe || m.process.ready
}

// answerInterval is how often a strategy repeats its answer. It also answers after each step.
const answerInterval = 23 * time.Second

var errInjected = errors.New("an injected failure")

// A source is a registry. Each machine has its own copy of the answer, as of a hosts file.
type source struct {
	name         string
	complete     bool
	hidesUnready bool
	probe        probe
	naming       naming
	listings     []listing // by machine
	deadSeed     string
	balancer     int // the last byte of its address
	condition    condition

	copies []sourceCopy // by machine
}

// A sourceCopy is what a source tells one machine.
type sourceCopy struct {
	answer    cluster.Answer
	condition condition
	outdated  bool // the answers don't follow the source
}

func (w *world) newSource(i int) *source {
	s := &source{
		name: "ab"[i : i+1], complete: !w.oneIn(6), hidesUnready: w.oneIn(8), condition: working,
		naming: w.pickNaming(), listings: w.usualListings(), balancer: 1 + 100*i,
		deadSeed: pick(w, "", "", "", "", silentIP, refusingIP, retiredName),
		copies:   make([]sourceCopy, len(w.machines)),
		probe:    pick(w, noProbe, readyProbe, readyProbe, runningProbe),
	}
	s.distribute(w.machines)

	w.notef("source %s lists %v (complete: %t, may hide unready nodes: %t, serving: %s)",
		s.name, s.answer(w.machines).Nodes, s.complete, s.hidesUnready, s.probe)
	return s
}

// distribute updates the copies that follow the source.
func (s *source) distribute(machines []*machine) {
	for i, c := range s.copies {
		if !c.outdated {
			s.copies[i] = sourceCopy{answer: s.answer(machines), condition: s.condition}
		}
	}
}

func (w *world) usualListings() []listing {
	listings := slices.Repeat([]listing{unlisted}, len(w.machines))
	for i := range w.usuallyListed {
		listings[i] = listed
	}
	return listings
}

func (w *world) pickNaming() naming {
	if w.kind != overMesh { // a pool has one connection for each name
		return pick(w, byAddress, byAddress, byAddress, byNodeName, byHostName)
	}
	if w.orderly { // a balancer needn't lead a starting node to a running one
		return pick(w, byAddress, byAddress, byAddress, byNodeName, byPublicIP, byHostName, byService)
	}
	return pick(w, byAddress, byAddress, byAddress, byNodeName, byPublicIP, byHostName, byService, byBalancer)
}

func (s *source) balancerIP() string { return fmt.Sprint(balancerPrefix, s.balancer) }

func (s *source) target(m *machine) cluster.Node {
	switch s.naming {
	case byNodeName:
		return nodeAt(m.String() + "@" + m.ip)
	case byPublicIP:
		return nodeAt(m.publicIP())
	case byHostName:
		return nodeAt(m.hostName())
	case byService:
		return nodeAt(serviceName)
	case byBalancer:
		return nodeAt(s.balancerIP())
	default:
		return nodeAt(m.ip)
	}
}

func (s *source) answer(machines []*machine) cluster.Answer {
	a := cluster.Answer{Complete: s.complete, HidesUnready: s.hidesUnready}
	switch s.condition {
	case working:
		s.list(machines, &a)
	case failing, returning, panicking:
		a.Err = errInjected
	case malformed:
		a.Skipped = []error{errInjected}
	case partial:
		a.Complete = false
	case elsewhere:
		a.Nodes = []cluster.Node{nodeAt(silentIP), nodeAt(refusingIP)}
	case empty:
	}
	return a
}

func (s *source) list(machines []*machine, a *cluster.Answer) {
	if s.deadSeed != "" {
		a.Nodes = append(a.Nodes, nodeAt(s.deadSeed))
	}
	if target := s.target(machines[0]); isShared(target) {
		a.Nodes = append(a.Nodes, target)
		return
	}

	for i, m := range machines {
		switch s.listings[i] {
		case listed:
			a.Nodes = append(a.Nodes, s.target(m))
			if s.probe.passes(m) {
				a.Serving = append(a.Serving, s.target(m))
			}
		case kept:
			a.Unready = append(a.Unready, s.target(m))
		case unlisted:
		}
	}
}

// A watcher is the strategy of a topology. It tells the model all that it tells the supervisor.
type watcher struct {
	process  *process
	topology *topology
}

func (s watcher) Run(ctx context.Context, d cluster.Discovery) error {
	w, source := s.process.world, s.topology.source
	for {
		w.mu.Lock()
		if ctx.Err() != nil {
			w.mu.Unlock()
			return nil
		}
		told, stepped := source.copies[s.process.machine.index], w.stepped
		w.update()
		s.process.model.answered(s.topology, told.answer)
		w.update()
		w.mu.Unlock()

		switch told.condition {
		case returning:
			return errInjected
		case panicking:
			panic(errInjected)
		default:
			d.Report(told.answer)
		}

		select {
		case <-time.After(answerInterval):
		case <-stepped:
		case <-ctx.Done():
		}
	}
}
