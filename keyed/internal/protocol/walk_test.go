package protocol

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/transport"
)

// TestWalks takes random steps where TestModel would have too many states: with more nodes and keys, and with splits
// that are shorter than the failover delay. Each node loses and regains members on its own, so one may never notice a
// split. A seed fixes the whole walk.
func TestWalks(t *testing.T) {
	seeds := 30
	if os.Getenv("CLUSTER_FULL") != "" {
		seeds = 2000
	}

	for _, w := range []walk{
		{size: 5, old: 1},
		{size: 5, old: 2},
		{size: 2, old: 2, splits: 4},
		{size: 3, old: 3, splits: 1},
		{size: 3, old: 3, splits: 4},
		{size: 4, old: 3, splits: 1},
		{size: 4, old: 4, splits: 4},
		{size: 5, old: 3, splits: 4},
	} {
		t.Run(fmt.Sprintf("%d of %d nodes are old, %d splits", w.old, w.size, w.splits), func(t *testing.T) {
			writes, failures, shortest := w.repeat(seeds)
			if t.Log(writes, "writes"); failures > 0 || writes < 5*seeds {
				t.Errorf("%d walks have read a wrong value; the shortest: %s", failures, strings.Join(shortest, "; "))
			}
		})
	}
}

func TestWalksFindALossIfNobodyWaits(t *testing.T) {
	w := walk{size: 3, old: 3, splits: 4, nobodyWaits: true}
	if _, failures, _ := w.repeat(10); failures == 0 {
		t.Error("no walk has failed")
	}
}

type walk struct {
	size, old, splits int
	nobodyWaits       bool

	rand   *rand.Rand
	nodes  []*walker
	away   uint     // a bit for each node on the far side of the split
	later  []func() // requests and replies that are under way
	latest [3]string
	writes int
	wrong  bool
	trace  []string
}

type walker struct {
	*Table

	members, heardOf []bool
	listing          map[*Peer]bool
}

func (w *walk) repeat(seeds int) (writes, failures int, shortest []string) {
	for seed := range seeds {
		one := *w
		one.rand = rand.New(rand.NewPCG(uint64(seed), 0))
		one.note("seed", strconv.Itoa(seed))
		if one.run(); one.wrong {
			if failures++; shortest == nil || len(one.trace) < len(shortest) {
				shortest = one.trace
			}
		}
		writes += one.writes
	}
	return writes, failures, shortest
}

func (w *walk) note(words ...string) { w.trace = append(w.trace, strings.Join(words, " ")) }

func (w *walk) apart(i, j int) bool { return w.away>>i&1 != w.away>>j&1 }

func (w *walk) run() {
	for i := range w.size {
		n := &walker{NewTable(false, time.Hour), make([]bool, w.size), make([]bool, w.size), map[*Peer]bool{}}
		n.rank = strconv.Itoa(w.rand.Int())
		for j := range n.members {
			n.members[j] = j < w.old || j == i
		}
		w.nodes = append(w.nodes, n)
		w.update(i)
	}
	w.latest[0], w.nodes[0].entries["0"] = "a", &Entry{Value: "a", Changes: 1}
	for _, n := range w.nodes[:w.old] {
		for instance := range n.peers {
			getList(n.Table, w.nodes[index(instance)].Table)
		}
	}

	for steps := 800 + 300*w.splits; steps > 0 && !w.wrong; steps-- {
		w.step()
	}
}

func (w *walk) step() {
	i, j := w.rand.IntN(w.size), w.rand.IntN(w.size)
	n := w.nodes[i]

	switch dice := w.rand.IntN(200); {
	case dice < 1 && w.away != 0:
		w.away = 0
		w.note("heal")
	case dice < 2 && w.splits > 0:
		w.away, w.splits = 1<<i|1<<j, w.splits-1
		w.note("away:", strconv.Itoa(i), strconv.Itoa(j))
	case dice < 40:
		isOutOfDate := n.members[j] == w.apart(i, j) || !n.heardOf[j]
		if isOutOfDate && (w.away>>i&1 == 0 || w.rand.IntN(4) == 0) { // a node that is away may be frozen
			n.members[j], n.heardOf[j] = !w.apart(i, j), true
			w.note(n.self.Instance, "sees", strconv.Itoa(j), strconv.FormatBool(n.members[j]))
			w.update(i)
		}
	case dice < 75:
		w.list(n, n.peers[strconv.Itoa(j)])
	case dice < 88:
		w.use(n)
	case len(w.later) > 0:
		k := w.rand.IntN(len(w.later))
		f := w.later[k]
		w.later = slices.Delete(w.later, k, k+1)
		f()
	}
}

func (w *walk) update(i int) {
	var current Members
	n := w.nodes[i]
	for j, isMember := range n.members {
		if n.heardOf[j] = n.heardOf[j] || isMember; isMember {
			current.All = append(current.All, transport.Member{Instance: strconv.Itoa(j), Self: j == i})
		} else if n.heardOf[j] {
			current.Vanished = append(current.Vanished, contract.Vanished{Instance: strconv.Itoa(j), Holds: !w.nobodyWaits})
		}
	}
	n.SetMembers(time.Time{}, current)
}

// ask delivers a request and its reply in two later steps. Now and then the sender gives up, and the request is late.
func (w *walk) ask(q Message, done func(Message, error)) {
	if w.rand.IntN(40) == 0 {
		fail := done
		w.later, done = append(w.later, func() { fail(Message{}, ErrBusy) }), func(Message, error) {}
	}

	w.later = append(w.later, func() {
		reply, err := Message{}, error(ErrBusy)
		if !w.apart(index(q.From), index(q.To)) {
			reply, err = freezeAndAnswer(w.nodes[index(q.To)].Table, q)
		}
		if err == nil {
			words := []string{q.From, []string{"", "lists", "wants", "gets", "drops"}[q.Op], "at", q.To}
			for _, item := range q.Items {
				words = append(words, "k"+item.Key)
			}
			w.note(words...)
		}

		w.later = append(w.later, func() {
			if w.apart(index(q.From), index(q.To)) {
				err = ErrBusy
			}
			done(reply, err)
		})
	})
}

func (w *walk) list(n *walker, p *Peer) {
	if p == nil || n.listing[p] || !n.NeedsList(p) {
		return
	}
	n.listing[p] = true
	w.ask(n.RequestList(p), func(reply Message, err error) {
		if delete(n.listing, p); err == nil {
			n.SetList(p, reply, NewKeySet(reply.Keys))
			w.note(n.self.Instance, "has the list of", p.Instance)
		}
	})
}

// exchange is a step of a claim.
func (w *walk) exchange(n *walker, requests []Message, next func()) {
	open := len(requests)
	if open == 0 {
		w.later = append(w.later, next)
	}

	slices.SortFunc(requests, func(a, b Message) int { return strings.Compare(a.To, b.To) })
	for _, q := range requests {
		w.ask(q, func(reply Message, err error) {
			if err != nil {
				reply = q.Failure(err)
			}
			n.Receive(q, reply)
			if open--; open == 0 {
				next()
			}
		})
	}
}

// use changes some of the keys, and fetches the missing ones in one batch.
func (w *walk) use(n *walker) {
	var keys []string
	for k := range w.latest {
		key := strconv.Itoa(k)
		switch e := n.entries[key]; {
		case w.rand.IntN(2) == 0 || n.IsClaimed(key):
		case e != nil && e.Value != nil && !n.IsDoubtful(key, e):
			n.Use(e)
			w.write(n, key)
		default:
			freeze(n.Table, key)
			keys = append(keys, key)
			w.note(n.self.Instance, "begins", "k"+key)
		}
	}

	w.exchange(n, n.Begin(keys, ""), func() {
		w.exchange(n, n.Win(keys), func() {
			drops, _, conflicts := n.Keep(keys, 0)
			w.wrong = w.wrong || conflicts > 0
			w.exchange(n, drops, func() {
				for _, key := range keys {
					onlyLooks := n.entries[key] == nil && w.latest[index(key)] == "" && w.rand.IntN(3) == 0
					if n.Result(key) == nil && !onlyLooks {
						n.Finish(key, copyOf(n.Table, key))
						w.write(n, key)
					}
					n.GiveUp(key)
				}
			})
		})
	})
}

func (w *walk) write(n *walker, key string) {
	e, latest := n.entries[key], &w.latest[index(key)]
	if w.writes++; e.Value != *latest {
		w.wrong = true
		w.note("WRONG")
	}

	*latest = strconv.Itoa(w.writes)
	if w.rand.IntN(6) == 0 {
		*latest = ""
		n.Forget(key)
	}
	w.note(n.self.Instance, "changes", "k"+key, strconv.Quote(e.Value.(string)), "to", strconv.Quote(*latest))
	e.Value = *latest
	e.Changes++
}
