package simulation_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/simnet"
)

const (
	serviceName    = "all.test"    // resolves to all machines, running or not
	balancerPrefix = "198.51.100." // a balancer forwards to the running machines

	// Dead seeds.
	silentIP    = "203.0.113.1"
	refusingIP  = "203.0.113.2"
	retiredName = "retired.test"
)

// An outage is a time without a network between two machines.
type outage struct {
	began, ended time.Time
	active       bool
	reset        bool // the connections were reset meanwhile
}

func pairOf(a, b *machine) [2]int { return [2]int{min(a.index, b.index), max(a.index, b.index)} }

func (w *world) isCut(a, b *machine) bool { return w.outages[pairOf(a, b)].active }

func (w *world) cutCount() (count int) {
	for _, o := range w.outages {
		if o.active {
			count++
		}
	}
	return count
}

// stableFor reports whether no path and no host has fallen silent or come back for some time.
func (w *world) stableFor(d time.Duration) bool {
	for _, o := range w.outages {
		if time.Since(o.began) < d || time.Since(o.ended) < d {
			return false
		}
	}
	return !slices.ContainsFunc(w.processes, func(p *process) bool { return p.silent && time.Since(p.ended) < d })
}

func (w *world) cut(a, b *machine) {
	w.beginOutage(a, b)
	w.network.Cut(a.ip, b.ip)
}

func (w *world) beginOutage(a, b *machine) {
	o := w.outages[pairOf(a, b)]
	if !o.active && time.Since(o.ended) > reaction { // otherwise the last outage goes on
		o.began, o.reset = time.Now(), false
	}
	o.active = true
	w.outages[pairOf(a, b)] = o
}

func (m *machine) isClosed() bool { return m.firewall.Inbound || m.firewall.Outbound }

// canDial reports whether the firewalls let one machine open a connection to another.
func canDial(from, to *machine) bool {
	return from == to || !from.firewall.Outbound && !to.firewall.Inbound
}

// isRefused reports whether a firewall answers one machine's dials of another with an error.
func isRefused(from, to *machine) bool {
	if from.firewall.Outbound {
		return from.firewall.Answer != nil
	}
	return to.firewall.Inbound && to.firewall.Answer != nil
}

func (w *world) heal() {
	if w.cutCount() == 0 && !slices.ContainsFunc(w.machines, (*machine).isClosed) {
		return
	}

	w.notef("the network heals")
	for _, m := range w.machines {
		m.firewall = simnet.Firewall{}
		m.process.host.TCP().SetFirewall(m.firewall)
	}
	w.network.Heal()
	for pair, o := range w.outages {
		if o.active {
			w.outages[pair] = outage{began: o.began, ended: time.Now(), reset: o.reset}
		}
	}
}

// move gives a machine another address. Its cuts move with it.
func (w *world) move(m *machine) {
	old := m.ip
	m.ip = w.freeIP()
	for _, other := range w.machines {
		if w.isCut(m, other) {
			w.network.Restore(old, other.ip)
			w.network.Cut(m.ip, other.ip)
		}
	}
}

// freeIP chooses from few addresses, so that machines inherit them from each other.
func (w *world) freeIP() string {
	for {
		ip := fmt.Sprint("10.0.0.", 1+w.rand.IntN(7))
		if !slices.ContainsFunc(w.machines, func(m *machine) bool { return m.ip == ip }) {
			return ip
		}
	}
}

// updateNetwork points the host names and the balancers at the machines.
func (w *world) updateNetwork() {
	var all, running []string
	for _, m := range w.machines {
		w.network.SetName(m.hostName(), m.ip)
		all = append(all, m.ip)
		if m.running() {
			running = append(running, m.ip)
		}
	}

	w.network.SetName(serviceName, all...)
	for _, s := range w.sources {
		w.network.Balance(s.balancerIP(), running...)
	}
}

func isBalancer(target cluster.Node) bool { return strings.HasPrefix(string(target), balancerPrefix) }

func isShared(target cluster.Node) bool { return isBalancer(target) || target == nodeAt(serviceName) }

// standsFor reports whether a target leads to a process, and to no other.
func standsFor(target cluster.Node, p *process) bool { return !isShared(target) && leadsTo(target, p) }

// leadsTo reports whether dialing a target can reach a process.
func leadsTo(target cluster.Node, p *process) bool {
	return isShared(target) || slices.Contains(p.addrs, cluster.Node(target.Addr()))
}
