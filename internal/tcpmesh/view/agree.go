package view

import (
	"cmp"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
	"github.com/libcluster-go/cluster/transport"
)

// This file compares the nodes' link sets by their digests.

func (v *View) handleDigest(p *peer, payload []byte) {
	if !p.introduced {
		v.trustCurrentLink(p)
		p.introduced = true
		v.markDirty()
	}

	agreed := v.differ == 0
	if p.digest != v.digest {
		v.differ--
	}
	p.digest = wire.Digest(payload)
	if p.digest != v.digest {
		v.differ++
	}

	if agreed != (v.differ == 0) {
		v.markDirty()
	}
	if p.digest != v.digest {
		v.ensureScheduled() // the peer may need relays
	}
}

// Check returns whether the nodes have disagreed about their links for the given time,
// and whether that has changed. The mesh calls it regularly.
func (v *View) Check(after time.Duration) (diverged, changed bool) {
	if v.differ == 0 {
		v.agreedAt = time.Now()
	}

	diverged = time.Since(v.agreedAt) >= after
	changed, v.diverged = diverged != v.diverged, diverged
	if changed {
		v.markDirty()
	}
	return diverged, changed
}

// Agreement reports whether all peers are linked with the same nodes as this one, and if not, whether that has lasted
// long.
func (v *View) Agreement() (agreed, diverged bool) { return v.differ == 0, v.differ > 0 && v.diverged }

// UnlinkedPairs returns pairs of nodes that aren't linked, sorted. If there are many, it leaves some out.
func (v *View) UnlinkedPairs() (pairs []contract.Pair) {
	trim := func() {
		slices.SortFunc(pairs, func(x, y contract.Pair) int { return slices.Compare(x[:], y[:]) })
		pairs = slices.Compact(pairs)
		pairs = pairs[:min(len(pairs), MaxUnlinkedPairs)]
	}
	add := func(a, b transport.Node) {
		if a != b { // equal names are two instances of one node
			pairs = append(pairs, contract.Pair{min(a, b), max(a, b)})
		}
		if len(pairs) > 8*MaxUnlinkedPairs {
			trim()
		}
	}

	unlinked := v.unlinked()
	for _, r := range unlinked {
		add(v.own[v.self], r.node)
	}

	for _, p := range v.peers {
		if p.links == nil {
			continue
		}
		for id, n := range p.links.differences {
			if n == "" {
				add(v.own[p.id], v.own[id])
			}
		}
		for _, r := range unlinked {
			if !p.linkedWith(r.id) {
				add(v.own[p.id], r.node)
			}
		}
	}
	trim()
	return pairs
}

// unlinked returns the first members that only peers are linked with. The limit keeps UnlinkedPairs fast if a peer
// invents thousands.
func (v *View) unlinked() (all []report) {
	const most = 128
	for r := range v.reports {
		if v.own[r.id] == "" {
			all = append(all, r)
		}
	}
	slices.SortFunc(all, func(a, b report) int { return cmp.Compare(a.node, b.node) })
	return all[:min(len(all), most)]
}
