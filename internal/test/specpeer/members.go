package specpeer

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"hash/fnv"
	"slices"
	"strings"
)

// ownList returns this node and its peers, and the hash of that set by which nodes compare their links.
func (p *Peer) ownList() (list map[string]string, digest string) {
	list = map[string]string{p.Instance: p.Node}
	for instance, l := range p.links {
		list[instance] = l.node
	}

	sum := make([]byte, 16)
	for instance, node := range list {
		hash := sha256.Sum256([]byte(instance + node))
		subtle.XORBytes(sum, sum, hash[:16])
	}
	return list, string(sum)
}

func (p *Peer) handleRecord(l *link, record string) {
	if l.record == "" || revisionOf(record) > revisionOf(l.record) {
		l.record = record
	}
	if old, ok := p.records[l.instance]; !ok || l.digest != "" || revisionOf(l.record) > revisionOf(old) {
		p.records[l.instance] = l.record
	}
}

// handleMembership handles the frames that are about other nodes.
func (p *Peer) handleMembership(l *link, kind int, r *reader) {
	switch kind {
	case Digest:
		l.digest, p.records[l.instance] = r.take(16), l.record
	case Peers:
		for _, entry := range r.list() {
			l.setEntry(entry[:16], (&reader{entry[16:]}).string())
		}
	case Relay:
		if instance := r.take(16); l.list[instance] != "" {
			l.relays[instance] = r.block()
		}
	case Sync:
		round, known := r.take(8), map[string]uint64{}
		for _, entry := range r.list() {
			known[entry[:16]] = revisionOf(entry[16:])
		}
		p.update(l, known)
		l.send(Synced, round+p.Growth)
	case Synced:
		l.answered = r.number(8)
	}
}

func (l *link) setEntry(instance, node string) {
	if l.list == nil {
		l.list = map[string]string{}
	}
	l.list[instance] = node
	if node == "" {
		delete(l.list, instance)
		delete(l.relays, instance)
	}
}

// update sends a peer what it lacks: this node's record, its links, and the records of other members. known has the
// revisions of those records that the peer says it has, or is nil if it hasn't asked.
func (p *Peer) update(l *link, known map[string]uint64) {
	if l.sentRecord != p.record {
		l.sentRecord = p.record
		l.send(Record, p.record)
	}

	if list, digest := p.ownList(); l.sentDigest != digest {
		var changes []string
		for instance := range l.sentList {
			if list[instance] == "" {
				changes = append(changes, instance+String("")+p.Growth)
			}
		}
		for instance, node := range list {
			if l.sentList[instance] != node {
				changes = append(changes, instance+String(node)+p.Growth)
			}
		}

		l.sentList, l.sentDigest = list, digest
		l.send(Peers, List(changes...)+p.Growth)
		l.send(Digest, digest+p.Growth)
	}

	for instance := range p.links {
		record := p.records[instance]
		missing := l.list != nil && l.list[instance] == ""
		outdated := known != nil && known[instance] < revisionOf(record)
		if instance != l.instance && (missing || outdated) && l.sentRelays[instance] != revisionOf(record) {
			l.sentRelays[instance] = revisionOf(record)
			l.send(Relay, instance+Block(record)+p.Growth)
		}
	}
}

// Members returns the members, sorted by node.
func (p *Peer) Members() []Member {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.members()
}

func (p *Peer) members() (all []Member) {
	nodes, _ := p.ownList()
	taken := map[string]bool{}
	for _, node := range nodes {
		taken[address(node)] = true
	}
	for _, l := range p.links {
		for instance, node := range l.list {
			if !taken[address(node)] {
				nodes[instance] = node
			}
		}
	}

	for instance, node := range nodes {
		all = append(all, Member{instance, node, p.recordOf(instance)})
	}
	slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.Node, b.Node) })
	return all
}

func (p *Peer) recordOf(instance string) string {
	if instance == p.Instance {
		return p.record
	}

	record := cmp.Or(p.records[instance], strings.Repeat("\x00", 18))
	if l := p.links[instance]; l != nil && l.digest != "" {
		return record
	}
	for _, l := range p.links {
		if relay, ok := l.relays[instance]; ok && revisionOf(relay) > revisionOf(record) {
			record = relay
		}
	}
	return record
}

// Owner returns the node that owns a key, among those with a role. The empty role stands for all.
func (p *Peer) Owner(role, key string) (node string) {
	identities, users := map[string]string{}, map[string]int{}
	for _, m := range p.Members() {
		if r := decodeRecord(m.Record); r.ready {
			identity := cmp.Or(r.identity, name(m.Node), address(m.Node))
			users[identity]++
			if role == "" || slices.Contains(r.roles, role) {
				identities[m.Node] = identity
			}
		}
	}

	best := ""
	for candidate, identity := range identities {
		if users[identity] > 1 {
			identity = address(candidate)
		}
		if rank := U64(Score(identity, key)) + identity; rank > best {
			best, node = rank, candidate
		}
	}
	return node
}

// Score returns the rendezvous hash of a member's identity and a key. The member with the highest score owns the key.
func Score(identity, key string) uint64 {
	hash := fnv.New64a()
	hash.Write([]byte(key))
	h := hash.Sum64()
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	h ^= h >> 31

	sum := sha256.Sum256([]byte(identity))
	seed := (&reader{string(sum[:])}).number(8)
	return (h ^ seed) * 0x9e3779b97f4a7c15 >> 20
}
