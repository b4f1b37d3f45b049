package simulation_test

import "slices"

// chooseSteps returns the steps of a seed; one that is named twice is twice as likely. Most seeds
// leave out some groups, because faults hide each other: a source that lists a node again also
// repairs what a partition broke.
func (w *world) chooseSteps() (steps []func()) {
	groups := [][]func(){
		{w.changeNetwork, w.changeNetwork, w.changeNetwork},
		{w.takeDown},
		{w.restart, w.restart},
		{w.changeListing, w.changeListing, w.changeListing},
		{w.changeCondition, w.changeCondition},
		{w.changeNaming},
		{w.reconfigure, w.reconfigure},
	}
	if w.hasService {
		groups = append(groups, []func(){w.deploy})
	}
	if w.kind != overMesh {
		groups = append(groups, []func(){w.breakFunctions, w.breakFunctions})
	}

	for _, i := range w.rand.Perm(len(groups))[:2+w.rand.IntN(len(groups)-1)] {
		steps = append(steps, groups[i]...)
	}
	return steps
}

func (w *world) changeNetwork() {
	if w.cutCount() > 0 && w.oneIn(2) {
		w.heal()
	} else {
		pick(w, w.cutPair, w.partition)()
	}
}

func (w *world) shuffled() []*machine {
	machines := slices.Clone(w.machines)
	w.rand.Shuffle(len(machines), func(i, j int) { machines[i], machines[j] = machines[j], machines[i] })
	return machines
}

func (w *world) cutPair() {
	m := w.shuffled()
	w.notef("%s is cut off from %s", m[0], m[1])
	w.cut(m[0], m[1])
}

func (w *world) partition() {
	m, size := w.shuffled(), pick(w, 1, 2)
	w.notef("%s are cut off from %s", m[:size], m[size:])
	for _, a := range m[:size] {
		for _, b := range m[size:] {
			w.cut(a, b)
		}
	}
}

func (w *world) takeDown() {
	if running := w.running(); len(running) > 2 {
		w.end(pick(w, running...))
	}
}

func (w *world) end(p *process) {
	switch w.rand.IntN(3) {
	case 0:
		w.notef("%s crashes", p)
		p.host.Crash()
		p.killed = true
		p.stop()
	case 1:
		w.notef("%s loses power", p)
		p.host.PowerOff()
		p.killed = true
		p.stop()
	default:
		if w.hasService && w.oneIn(2) {
			p.service.drain()
		}
		w.stopGracefully(p)
	}
}

func (w *world) stopGracefully(p *process) {
	w.notef("%s stops", p)
	stopped := p.stop()
	w.unlocked(func() { <-stopped })
	w.sleep(0)
}

func (w *world) restart() {
	m := pick(w, w.machines...)
	if m.running() {
		w.end(m.process)
	}
	if w.oneIn(2) {
		w.move(m)
	}
	w.start(m)
}

func (w *world) changeListing() {
	s, m := pick(w, w.sources...), pick(w, w.machines...)
	if s.naming == byBalancer {
		w.moveBalancer(s)
		return
	}

	if s.listings[m.index] == listed {
		s.listings[m.index] = pick(w, unlisted, unlisted, unlisted, gone, kept)
	} else {
		s.listings[m.index] = listed
	}
	w.notef("in source %s, %s is %s", s.name, m, s.listings[m.index])
}

func (w *world) moveBalancer(s *source) {
	w.network.Balance(s.balancerIP())
	s.balancer++
	w.notef("the balancer of source %s moves to %s", s.name, s.balancerIP())
}

func (w *world) changeCondition() {
	s := pick(w, w.sources...)
	if s.condition == working {
		s.condition = pick(w, failing, malformed, partial, empty, returning, panicking)
	} else {
		s.condition = working
	}
	w.notef("source %s %s", s.name, s.condition)
}

func (w *world) changeNaming() {
	s := pick(w, w.sources...)
	s.naming = w.pickNaming()
	w.notef("source %s lists by %s", s.name, s.naming)
}

// reconfigure calls Apply on one node.
func (w *world) reconfigure() {
	p := pick(w, w.running()...)
	t := pick(w, p.applied()...)

	switch choice := w.rand.IntN(5); {
	case choice == 0:
		w.notef("%s applies a new strategy for %s", p, t.name)
		t.revision++
	case choice == 1:
		p.removeTopology(t)
		w.notef("%s renames %s to %s", p, t.name, p.addTopology(t.source).name)
	case choice == 2:
		w.notef("%s applies the same topologies", p)
	case len(p.applied()) > 1:
		w.notef("%s removes %s", p, t.name)
		p.removeTopology(t)
	default:
		w.notef("%s adds %s", p, p.addTopology(pick(w, w.sources...)).name)
	}

	var err error
	topologies := p.topologies()
	w.unlocked(func() { err = p.sup.Apply(topologies) })
	if err != nil {
		w.failf("%s: Apply: %v", p, err)
	}
}

func (w *world) breakFunctions() {
	p := pick(w, w.running()...)
	p.pool.broken, p.pool.panics = pick(w, "Connect", "Disconnect", "ListNodes"), w.oneIn(3)
	w.notef("of the functions of %s, only %s fails (panics: %t)", p, p.pool.broken, p.pool.panics)
}

// repair ends the faults of the network, the sources and the functions. Machines stay down.
func (w *world) repair() {
	w.heal()
	w.notef("all sources and functions work")
	for _, p := range w.running() {
		if p.pool != nil {
			p.pool.broken = ""
		}
	}

	for _, s := range w.sources {
		s.condition = working
		if w.oneIn(2) {
			w.notef("source %s lists the same machines as at the start", s.name)
			s.listings = w.usualListings()
		}
	}
}
