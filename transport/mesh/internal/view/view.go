// Package view keeps track of the members, and of which nodes each peer is linked with. It does no I/O.
//
// A node sends its peers a digest of its links shortly after they have changed. Where two digests
// differ, the nodes send each other their lists. From those, a [View] derives which nodes the peers
// report, whether all agree, and which pairs aren't linked.
//
// Each member also has a record with its state, metadata and claims. A node sends its own to its
// peers, and relays those of its peers to the nodes that aren't linked with them.
//
// The owner guards a View with a lock, and calls [View.Flush] whenever its Timer fires.
package view

import (
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

const (
	// QuietTime is how long after the last change a digest is sent.
	QuietTime = 50 * time.Millisecond
	// MaxDelay is how long after the first change it is sent at the latest.
	MaxDelay = time.Second
	// ListTime times the number of links is how long digests must differ before the list is sent.
	// While a mesh forms, most digests soon agree by themselves.
	ListTime = 5 * time.Millisecond
	// MaxApart is how many pairs an Agreement names: all pairs of 50 nodes.
	MaxApart = 1225
)

// A View is what one node knows about the links of the cluster.
type View struct {
	Timer *time.Timer
	// Diverged is the lasting disagreement that Check has found; nil if there is none.
	Diverged *transport.Agreement

	self     wire.Instance
	exchange bool // whether lists are sent and taken
	own      wire.Nodes
	digest   wire.Digest // of own
	shared   *wire.Nodes // a copy of own for the peers that agree; nil until one does
	encoded  []byte      // own as a payload; nil until it is needed
	peers    map[wire.Instance]*peer
	holders  map[*wire.Nodes]int // how many peers have each list
	reported map[report]int      // how many of those lists have each node

	records map[wire.Instance]*wire.Record // the latest of each member; they are never changed
	syncs   syncs

	flushBy, agreedAt, checkedAt time.Time
}

// A report is a node in a list. A node whose address has changed may briefly have two reports.
type report struct {
	id   wire.Instance
	node transport.Node
}

type peer struct {
	id      wire.Instance
	digest  wire.Digest
	links   int         // zero until a digest arrives
	nodes   *wire.Nodes // its latest known list, which is never changed; nil if there is none
	current bool        // nodes is the list that digest stands for
	changed time.Time   // when its digest or this node's last changed

	// The state that was last sent to the peer.
	sentRevision uint64
	sentDigest   wire.Digest
	sentList     bool                           // the list for sentDigest was sent, too
	relayed      map[wire.Instance]*wire.Record // the records that were relayed since that list

	asked, answered uint64 // rounds of this node's syncs
	owed            uint64 // the round of its sync that waits for an answer; zero if none does
}

// lists reports whether a node is in the peer's latest known list.
func (p *peer) lists(id wire.Instance) bool { return p.nodes != nil && (*p.nodes)[id] != "" }

// New returns a view without nodes. Unless exchange is set, only digests are compared.
func New(self wire.Instance, exchange bool) *View {
	return &View{
		Timer: time.NewTimer(MaxDelay), self: self, exchange: exchange, own: wire.Nodes{}, agreedAt: time.Now(),
		peers: map[wire.Instance]*peer{}, holders: map[*wire.Nodes]int{}, reported: map[report]int{},
		records: map[wire.Instance]*wire.Record{},
	}
}

// Set notes the name of this node or, for AddPeer, of a new peer. An empty name removes the peer.
func (v *View) Set(id wire.Instance, n transport.Node) {
	if old, ok := v.own[id]; ok {
		v.digest.Toggle(id, old)
		delete(v.own, id)
	}
	if p := v.peers[id]; p != nil {
		v.setList(p, nil)
		delete(v.peers, id)
	}

	if n != "" {
		v.digest.Toggle(id, n)
		v.own[id] = n
		if id != v.self {
			v.peers[id] = &peer{id: id}
		}
	}

	v.shared, v.encoded = nil, nil
	now := time.Now()
	for _, p := range v.peers {
		v.compare(p, now)
	}
	v.Schedule()
	v.restartSyncs()
}

// compare gives a peer that agrees with this node the same list.
func (v *View) compare(p *peer, now time.Time) {
	p.changed = now
	if p.digest != v.digest {
		if !v.exchange { // no list will come to correct the old one
			v.setList(p, nil)
		}
		return
	}

	if v.shared == nil {
		v.shared = new(maps.Clone(v.own))
	}
	v.setList(p, v.shared)
}

// setList replaces a peer's list. It keeps the counts, because the supervisor calls Reported far
// more often than lists change.
func (v *View) setList(p *peer, list *wire.Nodes) {
	if list != nil && count(v.holders, list, 1) == 1 {
		for id, n := range *list {
			count(v.reported, report{id, n}, 1)
		}
	}
	if p.nodes != nil && count(v.holders, p.nodes, -1) == 0 {
		for id, n := range *p.nodes {
			count(v.reported, report{id, n}, -1)
		}
	}
	p.nodes, p.current = list, list != nil
}

// count adds to a counter and returns the sum. It deletes a counter that reaches zero.
func count[K comparable](counters map[K]int, key K, n int) int {
	n += counters[key]
	counters[key] = n
	if n == 0 {
		delete(counters, key)
	}
	return n
}

// TakeDigest handles the payload of a peer's digest frame.
func (v *View) TakeDigest(from wire.Instance, payload []byte) {
	p := v.peers[from]
	p.digest, p.links = wire.Digest(payload), int(binary.BigEndian.Uint32(payload[len(p.digest):]))
	p.current = false
	v.compare(p, time.Now())

	if p.digest != v.digest && !v.Scheduled() {
		v.Schedule()
	}
}

// TakeList handles the payload of a peer's peers frame.
func (v *View) TakeList(from wire.Instance, payload []byte) error {
	nodes, err := wire.DecodeNodes(payload)
	if err != nil {
		return err
	}

	if p := v.peers[from]; v.exchange && p.digest != v.digest {
		v.setList(p, &nodes)
		if !v.Scheduled() {
			v.Schedule() // now it is known which records the peer lacks
		}
	}
	return nil
}

// lists returns the known lists, each with the peers that have it.
func (v *View) lists() map[*wire.Nodes][]transport.Node {
	lists := map[*wire.Nodes][]transport.Node{}
	for id, p := range v.peers {
		if p.nodes != nil {
			lists[p.nodes] = append(lists[p.nodes], v.own[id])
		}
	}
	return lists
}

// Reported implements transport.Reporter.
func (v *View) Reported() (links []transport.Link) {
	links = make([]transport.Link, 0, len(v.reported))
	for r := range v.reported {
		if r.id != v.self {
			links = append(links, transport.Link{Node: r.node, Instance: r.id.String()})
		}
	}
	return links
}

// Agreement implements transport.AgreementReporter.
func (v *View) Agreement() transport.Agreement {
	differ := v.differ()
	if len(differ) == 0 {
		return transport.Agreement{Agreed: true}
	}
	return transport.Agreement{Diverged: v.Diverged != nil, Differ: differ, Apart: v.apart()}
}

// Pending returns the peers whose first list has not arrived.
func (v *View) Pending() (nodes []transport.Node) {
	for id, p := range v.peers {
		if v.exchange && p.nodes == nil {
			nodes = append(nodes, v.own[id])
		}
	}
	slices.Sort(nodes)
	return nodes
}

func (v *View) differ() (nodes []transport.Node) {
	for id, p := range v.peers {
		if p.digest != v.digest {
			nodes = append(nodes, v.own[id])
		}
	}
	slices.Sort(nodes)
	return nodes
}

// apart returns the first pairs that aren't linked, according to the known lists.
func (v *View) apart() (pairs []transport.Pair) {
	lists, all := v.lists(), wire.Nodes{}
	lists[&v.own] = []transport.Node{v.own[v.self]}
	for list := range lists {
		maps.Copy(all, *list)
	}
	for list, holders := range lists {
		for id, b := range all {
			if _, linked := (*list)[id]; !linked {
				for _, a := range holders {
					pairs = append(pairs, transport.Pair{min(a, b), max(a, b)})
				}
			}
		}
	}
	pairs = slices.DeleteFunc(pairs, func(p transport.Pair) bool { return p[0] == p[1] }) // two instances of one node
	slices.SortFunc(pairs, func(x, y transport.Pair) int { return slices.Compare(x[:], y[:]) })
	pairs = slices.Compact(pairs)
	return pairs[:min(len(pairs), MaxApart)]
}

// Check is called regularly. It sets Diverged once the nodes have disagreed for the given time,
// and replaces it at most once in each interval.
func (v *View) Check(after, interval time.Duration) {
	if len(v.differ()) == 0 {
		v.agreedAt, v.Diverged = time.Now(), nil
	} else if time.Since(v.agreedAt) >= after && time.Since(v.checkedAt) >= interval {
		v.checkedAt = time.Now()
		if a, old := v.Agreement(), v.Diverged; old == nil || !slices.Equal(a.Apart, old.Apart) || !slices.Equal(a.Differ, old.Differ) {
			v.Diverged = &a
		}
	}
}
