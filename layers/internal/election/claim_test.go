package election

import (
	"fmt"
	"slices"
	"testing"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport"
)

const maxNodes = 5

type stages [maxNodes]linkapi.Stage

// A network is a set of ready nodes that all offer one singleton. Some of its links are cut.
type network struct {
	n, minMembers int
	links         [maxNodes]uint // the peers of each node, as bits
	scores        [maxNodes]uint64
	others        []contender // reused
	peers         *[1 << maxNodes][]string
}

// eachNetwork calls f for every set of links. The best rank goes to the smallest instance, or to the largest.
func eachNetwork(n, minMembers int, f func(*network)) {
	peers := peerLists()
	for cuts := range 1 << (n * (n - 1) / 2) {
		for _, scores := range [][maxNodes]uint64{{5, 4, 3, 2, 1}, {1, 2, 3, 4, 5}} {
			w, pair := &network{n: n, minMembers: minMembers, scores: scores, peers: &peers}, 0
			for i := range n {
				for j := range i {
					if cuts>>pair&1 == 0 {
						w.links[i] |= 1 << j
						w.links[j] |= 1 << i
					}
					pair++
				}
			}
			f(w)
		}
	}
}

func (w *network) String() string {
	return fmt.Sprintf("links %05b, scores %v, MinMembers %d", w.links[:w.n], w.scores[:w.n], w.minMembers)
}

func (w *network) linked(i, j int) bool { return w.links[i]>>j&1 == 1 }

// sees reports whether two nodes are members for each other.
func (w *network) sees(i, j int) bool {
	return i != j && (w.linked(i, j) || w.links[i]&w.links[j] != 0)
}

// election returns what node i knows, if it believes that the nodes have these stages.
func (w *network) election(i int, seen stages, synced bool) election {
	const instances = "01234"
	node := func(j int) contender {
		return contender{
			instance: instances[j : j+1], score: w.scores[j], stage: seen[j], ready: true, linked: w.linked(i, j),
			promised: true,
		}
	}

	e := election{self: node(i), others: w.others[:0], minMembers: w.minMembers, ready: true, settled: true, synced: synced}
	for j := range w.n {
		if w.sees(i, j) {
			e.others = append(e.others, node(j))
		}
	}
	e.answered, w.others = w.peers[w.links[i]], e.others
	w.others = append(w.others, e.self)
	if best := (&placement{contenders: w.others}).best(loads{0}, (*contender).isCandidate); best != nil {
		e.target = best.instance
	}
	return e
}

// peerLists returns the instances for each set of bits.
func peerLists() (all [1 << maxNodes][]string) {
	for bits := range all {
		for j := range maxNodes {
			if bits>>j&1 == 1 {
				all[bits] = append(all[bits], fmt.Sprint(j))
			}
		}
	}
	return all
}

func (s stages) running() (nodes []int) {
	for i, stage := range s {
		if stage == linkapi.Running {
			nodes = append(nodes, i)
		}
	}
	return nodes
}

// A partition may leave the nodes in any stages. From all of them, and in any order of steps, a network
// that stays as it is has to come to rest in a good state.
func TestClaimsComeToRestInEveryNetwork(t *testing.T) {
	for n := 1; n <= maxNodes; n++ {
		for minMembers := 1; minMembers <= n; minMembers++ {
			t.Run(fmt.Sprintf("%d of %d", minMembers, n), func(t *testing.T) {
				if n == maxNodes && raceDetector {
					t.Skip("there is no goroutine to watch, and the race detector makes this take minutes")
				}
				if n == maxNodes {
					testutil.SkipUnlessLong(t)
				}
				t.Parallel()
				eachNetwork(n, minMembers, func(w *network) {
					var visits [1 << (2 * maxNodes)]visit
					for code := range 1 << (2 * n) {
						w.explore(t, code, &visits)
					}
				})
			})
		}
	}
}

type visit uint8

const (
	onPath visit = iota + 1
	explored
)

// explore follows all steps from a state, which has two bits for each node's stage.
//
//nolint:thelper // it is the test itself, and is called millions of times
func (w *network) explore(t *testing.T, code int, visits *[1 << (2 * maxNodes)]visit) {
	var now stages
	for i := range now {
		now[i] = linkapi.Stage(code >> (2 * i) & 3)
	}
	if visits[code] == onPath {
		t.Fatalf("%s: the steps from %v go round in a circle", w, now[:w.n])
	}
	if visits[code] == explored {
		return
	}

	visits[code] = onPath
	atRest := true
	for i := range w.n {
		e := w.election(i, now, true)
		next := e.next()
		if next == now[i] {
			continue
		}

		if now[i] == linkapi.Running && e.eligible() && len(now.running()) == 1 {
			t.Fatalf("%s: in %v, node %d gives up the only copy", w, now[:w.n], i)
		}
		if next == linkapi.Running && slices.ContainsFunc(now.running(), func(j int) bool { return w.sees(i, j) }) {
			t.Fatalf("%s: in %v, node %d starts a second copy", w, now[:w.n], i)
		}
		atRest = false
		w.explore(t, code&^(3<<(2*i))|int(next)<<(2*i), visits)
	}
	visits[code] = explored

	if atRest {
		w.checkRest(t, now)
	}
}

func (w *network) checkRest(t *testing.T, now stages) {
	t.Helper()
	running, anyEligible := now.running(), false
	for i := range w.n {
		eligible := len(w.peers[w.links[i]])+1 >= w.minMembers
		anyEligible = anyEligible || eligible

		if now[i] == linkapi.Claiming || now[i] == linkapi.Running && !eligible {
			t.Fatalf("%s: at rest in %v, node %d has the wrong stage", w, now[:w.n], i)
		}
	}

	if anyEligible && len(running) == 0 {
		t.Fatalf("%s: at rest in %v, nobody runs it", w, now[:w.n])
	}
	if 2*w.minMembers > w.n && len(running) > 1 {
		t.Fatalf("%s: at rest in %v, it runs twice despite a majority", w, now[:w.n])
	}
}

// A race is three nodes whose announcements may take any time to arrive.
type race struct {
	seen   [3]stages // seen[i][i] is the true stage of node i
	synced [3]bool   // since its claim
}

// next returns all states that can follow: a node steps, syncs, hears of another, or its function returns.
func (r race) next(w *network) (all []race) {
	for i := range r.seen {
		stepped := r
		stepped.seen[i][i] = w.election(i, r.seen[i], r.synced[i]).next()
		stepped.synced[i] = r.synced[i] && stepped.seen[i][i] >= linkapi.Claiming

		returned := r
		returned.seen[i][i], returned.synced[i] = linkapi.Offering, false

		// A sync is only sure to reveal the claims whose own sync has come first.
		synced := r
		synced.synced[i] = r.seen[i][i] >= linkapi.Claiming
		for j := range r.seen {
			if w.sees(i, j) {
				heard := r
				heard.seen[i][j] = r.seen[j][j]
				all = append(all, heard)
			}
			if w.sees(i, j) && r.synced[j] {
				synced.seen[i][j] = r.seen[j][j]
			}
		}
		all = append(all, stepped, returned, synced)
	}
	return all
}

func TestLateAnnouncementsStartNoSecondCopy(t *testing.T) {
	testutil.SkipUnlessLong(t)
	eachNetwork(3, 2, func(w *network) {
		visited, todo := map[race]bool{{}: true}, []race{{}}
		for len(todo) > 0 {
			r := todo[len(todo)-1]
			todo = todo[:len(todo)-1]
			if running := (stages{r.seen[0][0], r.seen[1][1], r.seen[2][2]}).running(); len(running) > 1 {
				t.Fatalf("%s: the nodes %v run it: %+v", w, running, r)
			}

			for _, next := range r.next(w) {
				if !visited[next] {
					visited[next], todo = true, append(todo, next)
				}
			}
		}
	})
}

func TestWhatCountsTowardMinMembers(t *testing.T) {
	suspect := []contender{{instance: "b", suspect: true, promised: true}}
	linked := []contender{{instance: "b", linked: true, promised: true}}
	expired := []contender{{instance: "b", linked: true}}
	for name, tt := range map[string]struct {
		stage    linkapi.Stage
		others   []contender
		answered []string
		refused  bool
		want     linkapi.Stage
	}{
		"a link that is being replaced keeps it": {stage: linkapi.Running, others: suspect, want: linkapi.Running},
		"but doesn't start it": {
			stage: linkapi.Claiming, others: suspect, answered: []string{"b"}, want: linkapi.Offering,
		},
		"an answer starts it":            {stage: linkapi.Claiming, others: linked, answered: []string{"b"}, want: linkapi.Running},
		"unless that node doesn't offer": {stage: linkapi.Claiming, others: linked, answered: []string{"c"}, want: linkapi.Claiming},
		"or its promise has ended since": {stage: linkapi.Claiming, others: expired, answered: []string{"b"}, want: linkapi.Claiming},
		"or another peer has promised it to another node": {
			stage: linkapi.Claiming, others: linked, answered: []string{"b"}, refused: true, want: linkapi.Claiming,
		},
	} {
		e := election{
			self: contender{instance: "a", stage: tt.stage}, others: tt.others, minMembers: 2,
			ready: true, synced: true, answered: tt.answered, refused: tt.refused,
		}
		if got := e.next(); got != tt.want {
			t.Errorf("%s: got the stage %d, want %d", name, got, tt.want)
		}
	}
}

// Nodes of different releases must elect the same node.
func TestElectionIsFixed(t *testing.T) {
	record := linkapi.Record{Offers: []linkapi.Offer{{Name: "user:42"}}}
	record.Instance, record.Identity = "a", "web-1"
	var elections board
	members := membersIn(new(async.Clock), linkapi.Snapshot{Records: []linkapi.Record{record}}, "web-2", true)
	elections.update(members, []entry{{singleton: &singleton{Name: "user:42"}}})
	if got := elections.placements[0].contenders[0].score; got != 0xb1d3a25abae<<20 {
		t.Errorf("the score is %#x; the example in SPEC.md has 0xb1d3a25abae in the upper 44 bits", got)
	}

	a, b := contender{instance: "a"}, contender{instance: "b"}
	p := placement{}
	if !p.outranks(&a, &b, loads{0}) || !a.beats(b) {
		t.Error("the smaller instance doesn't win a tie")
	}
	if b.score++; !p.outranks(&b, &a, loads{0}) || !a.beats(b) {
		t.Error("a higher score must decide between two candidates, but not between two claims")
	}
}

func TestWhichCopyStays(t *testing.T) {
	const claiming, running = linkapi.Claiming, linkapi.Running
	for name, tt := range map[string]struct {
		a, b linkapi.Offer // a has the smaller instance
		want string
	}{
		"the larger side":         {linkapi.Offer{Stage: running, Side: 1}, linkapi.Offer{Stage: running, Side: 4}, "b"},
		"with either instance":    {linkapi.Offer{Stage: running, Side: 3}, linkapi.Offer{Stage: running, Side: 2}, "a"},
		"equal halves":            {linkapi.Offer{Stage: running, Side: 2}, linkapi.Offer{Stage: running, Side: 2}, "a"},
		"a announces no side":     {linkapi.Offer{Stage: running}, linkapi.Offer{Stage: running, Side: 4}, "a"},
		"b announces no side":     {linkapi.Offer{Stage: running, Side: 1}, linkapi.Offer{Stage: running}, "a"},
		"a run beats every claim": {linkapi.Offer{Stage: claiming, Side: 4}, linkapi.Offer{Stage: running, Side: 1}, "b"},
	} {
		a := contender{instance: "a", stage: tt.a.Stage, side: tt.a.Side}
		b := contender{instance: "b", stage: tt.b.Stage, side: tt.b.Side}
		if a.beats(b) != (tt.want == "a") || b.beats(a) != (tt.want == "b") {
			t.Errorf("%s: a wins: %v, b wins: %v; want only %s", name, a.beats(b), b.beats(a), tt.want)
		}

		record := func(instance string, o linkapi.Offer) linkapi.Record {
			member := transport.Member{Node: transport.Node(instance), Instance: instance, State: transport.Ready}
			return linkapi.Record{Member: member, Offers: []linkapi.Offer{o}}
		}
		if got := leadersIn([]linkapi.Record{record("a", tt.a), record("b", tt.b)})[""].node; string(got) != tt.want {
			t.Errorf("%s: calls go to %q, want %s", name, got, tt.want)
		}
	}
}

func TestTheSideInAHelloDoesNotCount(t *testing.T) {
	var elections board
	record := linkapi.Record{Offers: []linkapi.Offer{{Name: "job", Stage: linkapi.Running, Side: 3}}}
	entries := []entry{{singleton: &singleton{Name: "job"}, stage: linkapi.Running}}
	for _, record.Pending = range []bool{true, false} {
		snapshot := linkapi.Snapshot{Records: []linkapi.Record{record}}
		elections.update(membersIn(new(async.Clock), snapshot, "", true), entries)
		peer := elections.placements[0].contenders[0]
		if wins := peer.beats(contender{stage: linkapi.Running, side: 2}); wins == record.Pending {
			t.Errorf("the peer is pending: %v, and wins: %v", record.Pending, wins)
		}
	}
}
