package simulation_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh/meshtest"
)

const (
	removeGrace    = 30 * time.Second // rule 2
	redialInterval = 30 * time.Second // rule 4

	// settleTime is how long after the last change everything wanted and reachable must be
	// linked: one redialInterval, and a few seconds for peers to report each other. A fault, a
	// repair, a source's new answer and the end of a grace are changes.
	settleTime = 40 * time.Second

	// reaction is how long a supervisor may take to act on what it was told.
	reaction = time.Second
)

// A kind is how the nodes of a world are linked.
type kind string

const (
	overMesh      kind = "the mesh"
	blockingFuncs kind = "three blocking functions"
	asyncFuncs    kind = "three asynchronous functions"
)

// A world is the cluster of one seed.
type world struct {
	t       *testing.T
	seed    uint64
	rand    *rand.Rand // only for the test's goroutine, so that the seed fixes the steps
	kind    kind
	network *meshtest.Network
	began   time.Time
	verbose bool
	tasks   sync.WaitGroup

	usuallyListed int  // how many machines the sources list at first: one, or all
	hasService    bool // the nodes run a singleton and use a topic
	sharesFuncs   bool // the topologies of a node share a funcs.Transport instead of setting their fields

	// mu guards the fields below and all that they point to. The test's goroutine holds it
	// except while it waits or calls a supervisor.
	mu             sync.Mutex
	machines       []*machine
	processes      []*process // all that ever ran
	sources        []*source
	outages        map[[2]int]outage // the latest between two machines
	stepped        chan struct{}     // closed and replaced after each step
	lastChange     time.Time
	lastDisconnect time.Time
	deployment     *deployment // nil unless one is under way
	jobEnded       time.Time
	history        []string
	failure        string // the first
}

// A machine is one replica of the service. It keeps its name and its public address when it
// restarts at a new address.
type machine struct {
	index    int
	ip       string
	hasMoved bool
	process  *process // the latest
}

func (m *machine) String() string   { return fmt.Sprint("n", m.index) }
func (m *machine) hostName() string { return m.String() + ".test" }
func (m *machine) publicIP() string { return fmt.Sprint("192.0.2.", m.index+1) }
func (m *machine) running() bool    { return m.process != nil && m.process.running() }

func nodeAt(host string) cluster.Node { return cluster.Node(host + ":4370") }

func pick[T any](w *world, choices ...T) T { return choices[w.rand.IntN(len(choices))] }

func (w *world) oneIn(n int) bool { return w.rand.IntN(n) == 0 }

func newWorld(t *testing.T, seed uint64) *world {
	t.Helper()
	w := &world{
		t: t, seed: seed, rand: rand.New(rand.NewPCG(seed, 0)), network: meshtest.NewNetwork(t),
		began: time.Now(), outages: map[[2]int]outage{}, stepped: make(chan struct{}),
	}
	w.kind = pick(w, overMesh, overMesh, overMesh, blockingFuncs, asyncFuncs)
	w.hasService = w.kind == overMesh && w.oneIn(2)
	w.sharesFuncs = w.kind != overMesh && w.oneIn(2)

	delay := pick(w, 0, time.Millisecond, 20*time.Millisecond)
	w.network.Delay(delay)
	w.network.Boot(silentIP).PowerOff()
	for i := range pick(w, 3, 3, 3, 4, 4, 5) {
		w.machines = append(w.machines, &machine{index: i, ip: w.freeIP()})
	}
	w.notef("%d nodes over %s, delay %s, service %t, funcs.Transport %t", len(w.machines), w.kind, delay, w.hasService, w.sharesFuncs)

	w.usuallyListed = pick(w, 1, len(w.machines), len(w.machines))
	for i := range pick(w, 1, 2) {
		w.sources = append(w.sources, w.newSource(i))
	}
	return w
}

func (w *world) run() {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.finish()

	for _, m := range w.machines {
		w.start(m)
	}
	w.publish()

	steps := w.chooseSteps()
	for range 4 + w.rand.IntN(10) {
		w.pause()
		pick(w, steps...)()
		w.publish()
	}

	if !w.oneIn(4) {
		w.pause()
		w.repair()
		w.publish()
	}
	w.settle()
}

// pause lets time pass between two steps. The choices lie on both sides of the library's timeouts.
func (w *world) pause() {
	if w.oneIn(15) {
		w.settle()
		return
	}

	millis := pick(w, 0, 0, 30, 300, 1500, 1500, 4500, 4500, 13_000, 13_000, 33_000)
	jitter := 1 + w.rand.IntN(1e7) // keeps a step from coinciding with the end of a grace
	pause := time.Duration(millis)*time.Millisecond + time.Duration(jitter)
	w.sleep(pause)

	if w.hasService && pause > noticeTime+reaction {
		for _, p := range w.running() {
			p.service.checkMinority()
		}
	}
}

// settle waits until nothing has changed for settleTime, and checks the links.
func (w *world) settle() {
	for time.Since(w.lastChange) < settleTime {
		w.sleep(settleTime - time.Since(w.lastChange))
	}

	w.notef("nothing has changed for %s", settleTime)
	for _, p := range w.running() {
		p.checkSettled()
	}
	w.sleep(time.Microsecond)
}

// sleep lets the cluster run. It ends the test if a rule was broken.
func (w *world) sleep(d time.Duration) {
	w.unlocked(func() {
		time.Sleep(d)
		synctest.Wait()
	})

	for _, p := range w.running() {
		p.inspect()
	}
	if w.hasService {
		w.checkJobPause()
	}
	if w.failure != "" {
		w.t.FailNow()
	}
}

func (w *world) unlocked(f func()) {
	w.mu.Unlock()
	defer w.mu.Lock()
	f()
}

// publish makes the network, the pools and the strategies follow a step.
func (w *world) publish() {
	w.updateNetwork()
	for _, p := range w.running() {
		clear(p.logged)
		if p.pool != nil {
			p.pool.prune()
		}
	}

	w.changedAt(time.Now())
	close(w.stepped)
	w.stepped = make(chan struct{})
}

func (w *world) changedAt(t time.Time) {
	if t.After(w.lastChange) {
		w.lastChange = t
	}
}

func (w *world) running() []*process {
	return slices.DeleteFunc(slices.Clone(w.processes), func(p *process) bool { return !p.running() })
}

// finish stops all processes and reports the result.
func (w *world) finish() {
	for _, p := range w.running() {
		p.stop()
	}
	w.unlocked(w.tasks.Wait)

	history := strings.Join(w.history, "\n")
	if w.failure != "" {
		w.t.Errorf("seed %d: %s\n%s\nrepeat with: go test ./internal/test/simulation -v -seed %[1]d", w.seed, w.failure, history)
	} else if w.verbose {
		w.t.Log("\n" + history)
	}
}

// notef adds a line to the history, which ends with the first failure.
func (w *world) notef(format string, args ...any) {
	if w.failure == "" {
		w.history = append(w.history, fmt.Sprintf("%8.3fs  ", time.Since(w.began).Seconds())+fmt.Sprintf(format, args...))
	}
}

func (w *world) failf(format string, args ...any) {
	if w.failure == "" {
		w.notef("FAILED")
		w.failure = fmt.Sprintf(format, args...)
	}
}
