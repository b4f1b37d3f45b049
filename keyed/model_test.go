package keyed

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/members"
	"github.com/libcluster-go/cluster/transport"
)

// This file runs the real tables of three nodes in every order that a scenario allows, for one key and without a split.
// It stands in for fetch.go and requests.go. A node may give up or begin again at any step, and its unanswered requests
// may then arrive at any later time, and more than once. Nodes learn of a joining node independently.
//
// In every state, at most one node may have a usable value, and that must be the latest one.

const modelKey = "key"

type scenario struct {
	old      []int // the nodes that have met at the start; the others join. A node outranks those with a higher index
	attempts int   // to fetch the value, by all nodes together
	lists    int   // that are requested again without need
	fault    string
}

func TestModel(t *testing.T) {
	all := []int{0, 1, 2}
	for i, s := range []scenario{
		{old: all, attempts: 2},
		{old: all, attempts: 3},
		{old: all, attempts: 2, lists: 1},
		{old: []int{1, 2}, attempts: 2},
		{old: []int{0, 2}, attempts: 2},
		{old: []int{0, 1}, attempts: 2},
		{old: []int{2}, attempts: 2},
	} {
		t.Run(fmt.Sprintf("%+v", s), func(t *testing.T) {
			if i > 0 {
				onlyInFull(t)
			}
			states, trace := s.search()
			if t.Log(states, "states"); trace != nil {
				t.Errorf("a wrong value is usable after:\n%s", strings.Join(trace, "\n"))
			}
		})
	}
}

func TestModelFindsPlantedFaults(t *testing.T) {
	onlyInFull(t)
	all := []int{0, 1, 2}
	for _, s := range []scenario{
		{old: all, attempts: 2, fault: "wants aren't remembered"},
		{old: all, attempts: 2, fault: "a claim doesn't yield"},
		{old: all, attempts: 2, fault: "a winner yields"},
		{old: all, attempts: 2, fault: "copies aren't dropped"},
		{old: all, attempts: 2, fault: "copies are read before winning"},
		{old: all, attempts: 3, fault: "a drop hits any copy"},
		{old: all, attempts: 2, lists: 1, fault: "a list has only usable values"},
		{old: all, attempts: 2, lists: 1, fault: "a list replaces later wants"},
		{old: []int{2}, attempts: 2, fault: "members aren't compared"},
	} {
		t.Run(s.fault, func(t *testing.T) {
			states, trace := s.search()
			if t.Log(states, "states:", strings.Join(trace, "; ")); trace == nil {
				t.Error("the model hasn't found the fault")
			}
		})
	}
}

func onlyInFull(t *testing.T) {
	t.Helper()
	if os.Getenv("CLUSTER_FULL") == "" {
		t.Skip("this search is long; set CLUSTER_FULL=1 to run it")
	}
}

type modelNode struct {
	table   *table
	knows   [3]bool   // its members
	waitsOn uint64    // the operation of the current step; zero without a claim
	open    []message // the unanswered requests of that step
	replies []message // the others' replies
	late    []message // the requests that it no longer waits for
	hash    uint64    // zero after a change
}

// A state shares its nodes with other states, until edit copies one.
type state struct {
	nodes           [3]*modelNode
	list            *message // a request or reply; only one is under way in the cluster, which keeps the search small
	latest          string   // empty after Delete
	writes          int
	attempts, lists int // that are left
	readWrongValue  bool
	trace           *event
}

type event struct {
	before *event
	node   int
	what   string
}

// search returns the steps to a wrong state, or nil.
func (sc scenario) search() (states int, trace []string) {
	seed, seen := maphash.MakeSeed(), map[uint64]bool{}
	todo := sc.starts()
	for ; len(todo) > 0; todo = todo[1:] {
		s := todo[0]
		if s.isWrong() {
			for e := s.trace; e != nil; e = e.before {
				trace = append(trace, fmt.Sprint(e.node, " ", e.what))
			}
			slices.Reverse(trace)
			return len(seen), trace
		}

		for i := range s.nodes {
			try := func(what string, step func(*state)) {
				next := s
				step(&next)
				if hash := next.hash(seed); !seen[hash] {
					next.trace = &event{s.trace, i, what}
					seen[hash], todo = true, append(todo, next)
				}
			}
			// With two joining nodes, there would be too many states if claims went on while a list is under way.
			if s.list == nil || len(sc.old) > 1 {
				sc.fetchSteps(s, i, try)
				sc.deliverySteps(s, i, try)
			}
			sc.meetingSteps(s, i, try)
		}
	}
	return len(seen), nil
}

func (s *state) isWrong() bool {
	usable := 0
	for _, n := range s.nodes {
		if n.value() != "" {
			usable++
		}
	}
	return usable > 1 || s.readWrongValue
}

// starts returns a state for each old node, in which that node has the value.
func (sc scenario) starts() (all []state) {
	for _, holder := range sc.old {
		s := state{latest: "0", attempts: sc.attempts, lists: sc.lists}
		ranks := []string{"a", "b", "c"}
		slices.SortFunc(ranks, func(a, b string) int {
			if members.Outranks(a, b)(members.HashKey(modelKey)) {
				return -1
			}
			return 1
		})
		for i := range s.nodes {
			s.nodes[i] = &modelNode{table: newTable(false)}
			s.nodes[i].table.rank = ranks[i]
			s.nodes[i].learn(i, append([]int{i}, sc.old...)...)
		}

		s.nodes[holder].table.entries[modelKey] = &entry{value: s.latest, changes: 1}
		for _, i := range sc.old {
			t := s.nodes[i].table
			for _, p := range t.peers {
				t.setList(p, s.nodes[index(p.Instance)].table.answerList(t.requestList(p)))
			}
		}
		all = append(all, s)
	}
	return all
}

type tryFunc = func(what string, step func(*state))

func (sc scenario) fetchSteps(s state, i int, try tryFunc) {
	n := s.nodes[i]
	if n.value() != "" {
		try("deletes the value", func(s *state) { s.edit(i).table.forget(modelKey); s.latest = "" })
		return
	}

	if s.attempts > 0 {
		try("begins", func(next *state) {
			n := next.edit(i)
			wants, err := n.table.begin(modelKey)
			n.send(opWant, wants)
			if next.attempts--; err != nil {
				*next = s // it waits until it has met its peers
			}
		})
	}
	if n.waitsOn != 0 {
		try("gives up", func(s *state) { n := s.edit(i); n.table.giveUp(modelKey); n.send(0, nil) })
	}
	if n.waitsOn != 0 && len(n.open) == 0 {
		try("takes the next step", func(s *state) { sc.nextStep(s, s.edit(i)) })
	}
}

func (sc scenario) nextStep(s *state, n *modelNode) {
	switch n.waitsOn {
	case opWant:
		gets, err := n.table.win(modelKey, n.replies)
		if err == nil && sc.fault == "copies are read before winning" {
			n.waitsOn = opGet
		} else if err == nil {
			n.send(opGet, gets)
		}
	case opGet:
		best, conflicts := n.table.choose(modelKey, n.replies)
		s.readWrongValue = best.Data != s.latest || conflicts > 0
		n.send(opDrop, n.table.keep(modelKey, best, n.replies))
	case opDrop:
		s.readWrongValue = n.table.ownCopy(modelKey).Data != s.latest
		s.writes++
		s.latest = strconv.Itoa(s.writes)
		n.table.finish(modelKey, s.latest)
		n.table.entries[modelKey].changes++
		n.send(0, nil)
	}
}

// Other keys may advance the clocks in any way. So each claim has the time 1, and a request is tried as both earlier
// and later than that.
func (sc scenario) deliverySteps(s state, i int, try tryFunc) {
	open := s.nodes[i].open
	for k, q := range slices.Concat(open, s.nodes[i].late) {
		times := []uint64{0}
		if q.Op == opWant && s.nodes[index(q.To)].waitsOn != 0 {
			times = append(times, 2)
		}

		for _, q.Time = range times {
			try("reaches "+q.To, func(s *state) {
				if reply, err := sc.answer(s.edit(index(q.To)), q); err == nil && k < len(open) {
					n := s.edit(i)
					n.open = slices.Delete(slices.Clone(open), k, k+1)
					n.replies = append(slices.Clip(n.replies), reply)
				}
			})
		}
	}
}

func (sc scenario) meetingSteps(s state, i int, try tryFunc) {
	t := s.nodes[i].table
	for j, known := range s.nodes[i].knows {
		p := t.peers[strconv.Itoa(j)]
		if !known {
			try("learns of "+strconv.Itoa(j), func(s *state) { s.edit(i).learn(i, j) })
		} else if p != nil && s.list == nil && (t.needsList(p) || s.lists > 0) {
			try("requests the list of "+p.Instance, func(s *state) {
				if !t.needsList(p) {
					s.lists--
				}
				t := s.edit(i).table
				s.list = new(t.requestList(t.peers[p.Instance]))
			})
		}
	}

	switch q := s.list; {
	case q == nil || q.To != t.self:
	case q.Op == opList:
		try("sends its list", func(s *state) {
			reply, err := sc.answer(s.edit(i), *q)
			if reply.To, s.list = q.From, &reply; err != nil {
				s.list = nil
			}
		})
	default:
		try("gets the list", func(s *state) {
			t := s.edit(i).table
			t.setList(t.peers[q.From], *q)
			if s.list = nil; sc.fault == "a list replaces later wants" {
				clear(t.peers[q.From].wanted)
			}
		})
	}
}

// answer does what Map.answer does. It plants faults by undoing a part of the table's work.
func (sc scenario) answer(n *modelNode, q message) (message, error) {
	t, c := n.table, &claim{}
	if e := t.entries[modelKey]; e != nil && e.claim != nil {
		c = e.claim
	}
	switch sc.fault {
	case "members aren't compared":
		q.View = t.view
	case "a winner yields":
		c.won = false
	case "a drop hits any copy":
		q.CopyID = t.ownCopy(modelKey).CopyID
	case "copies aren't dropped":
		q.CopyID = 0
	}

	if q.Op == opWant && t.checkSender(q) == nil && n.value() != "" {
		t.setCopy(modelKey, n.value())
	}
	reply, err := t.answer(q)

	switch {
	case sc.fault == "wants aren't remembered":
		clear(t.peers[q.From].wanted)
	case sc.fault == "a claim doesn't yield":
		c.yielded = false
	case sc.fault == "copies are read before winning" && q.Op == opWant:
		reply = t.ownCopy(modelKey)
	case sc.fault == "a list has only usable values" && q.Op == opList && n.value() == "":
		reply.Data = ""
	}
	return reply, err
}

func index(instance string) int { return int(instance[0] - '0') }

func (n *modelNode) value() string {
	value, _ := cmp.Or(n.table.entries[modelKey], &entry{}).value.(string)
	return value
}

func (n *modelNode) learn(self int, others ...int) {
	var all []transport.Member
	for i := range n.knows {
		if n.knows[i] = n.knows[i] || slices.Contains(others, i); n.knows[i] {
			all = append(all, transport.Member{Instance: strconv.Itoa(i), Self: i == self})
		}
	}
	n.table.setMembers(all, nil)
}

// send starts a step. The requests of the previous one become late, except for "get", which changes nothing.
func (n *modelNode) send(op uint64, requests []message) {
	for _, q := range n.open {
		if q.Op != opGet && !slices.Contains(n.late, q) {
			n.late = append(slices.Clip(n.late), q)
		}
	}
	n.waitsOn, n.open, n.replies = op, requests, nil
}

// edit replaces a node by a copy that may be changed.
func (s *state) edit(i int) *modelNode {
	n := new(*s.nodes[i])
	t := new(*n.table)
	t.entries, t.peers, t.clock = maps.Clone(t.entries), maps.Clone(t.peers), 0
	if e := t.entries[modelKey]; e != nil {
		t.entries[modelKey] = new(*e)
		if e.claim != nil {
			t.entries[modelKey].claim = new(*e.claim)
		}
	}
	for instance, p := range t.peers {
		p = new(*p)
		p.listed, p.wanted, t.peers[instance] = maps.Clone(p.listed), maps.Clone(p.wanted), p
	}
	n.table, n.hash, s.nodes[i] = t, 0, n
	return n
}

func (s *state) hash(seed maphash.Seed) uint64 {
	var nodes [3]uint64
	for i, n := range s.nodes {
		if n.hash == 0 {
			n.hash = n.computeHash(seed)
		}
		nodes[i] = n.hash
	}
	list := cmp.Or(s.list, &message{})
	return maphash.Comparable(seed, [...]any{nodes, *list, s.latest, s.writes, s.attempts, s.lists, s.readWrongValue})
}

// computeHash adds up the hashes of the node's parts, so that their order doesn't matter.
func (n *modelNode) computeHash(seed maphash.Seed) uint64 {
	t := n.table
	sum := maphash.Comparable(seed, [...]uint64{n.waitsOn, t.view, t.copyIDs, t.uses, t.epoch})
	if e := t.entries[modelKey]; e != nil {
		sum += maphash.Comparable(seed, [...]any{e.value, e.copy, e.copyID, e.changes, e.epoch, *cmp.Or(e.claim, &claim{})})
	}
	for _, p := range t.peers {
		sum += maphash.Comparable(seed, [...]any{p.Instance, p.met, len(p.listed), len(p.wanted), p.ourUses, p.itsUses})
	}
	for kind, messages := range [][]message{n.open, n.replies, n.late} {
		for _, q := range messages {
			sum += maphash.Comparable(seed, q) * uint64(2*kind+1)
		}
	}
	return sum
}
