package simulation_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh/pubsub"
)

const (
	jobKey      = "job"
	jobStopTime = 300 * time.Millisecond // how long the job runs on after its context has ended
	topic       = "news"
	burstSize   = 3 // messages that each node publishes after each step
)

// A service is what a process does with its cluster: it runs a singleton, and publishes and
// receives numbered messages.
type service struct {
	*process

	runsJob   bool
	published int
	feeds     map[*process]*feed // by publisher
}

// A feed is what a subscriber has got from one publisher.
type feed struct {
	before int  // the number of the last message published before the subscription
	last   int  // the number of the last one received
	gap    bool // a gap was reported since
}

func (w *world) majority() int { return len(w.machines)/2 + 1 }

func startService(ctx context.Context, p *process) *service {
	w, s := p.world, &service{process: p, feeds: map[*process]*feed{}}
	for _, q := range w.processes {
		if q == p {
			s.feeds[p] = &feed{}
			continue
		}
		s.feeds[q] = &feed{before: q.service.published}
		q.service.feeds[p] = &feed{}
	}

	topics, err := pubsub.New(p.sup.Mesh())
	if err != nil {
		w.t.Fatal(err)
	}
	if _, err := topics.Subscribe(topic, pubsub.Subscriber{Message: s.receive, Gap: s.noteGap}); err != nil {
		w.t.Fatal(err)
	}

	w.tasks.Go(func() { s.publishBursts(ctx, topics) })
	w.tasks.Go(func() {
		if err := p.sup.RunSingleton(ctx, jobKey, w.majority(), s.job); err != nil {
			w.t.Error(err)
		}
	})
	return s
}

func (s *service) drain() {
	w := s.world
	w.notef("%s drains", s)
	ctx, cancel := context.WithTimeout(w.t.Context(), noticeTime+reaction)
	defer cancel()

	var err error
	w.unlocked(func() { err = s.sup.Drain(ctx) })
	if err != nil || s.runsJob {
		w.failf("members: Drain of %s returned %v; its job runs: %t", s, err, s.runsJob)
	}
	w.sleep(0)
}

func (s *service) job(ctx context.Context) {
	w := s.world
	w.mu.Lock()
	defer w.mu.Unlock()

	w.notef("    the job starts on %s", s)
	w.checkJobPause()
	for _, q := range w.processes {
		if q.service.runsJob && !q.killed && !s.killed && !w.maySplit() {
			w.failf("singleton: the job starts on %s while it runs on %s", s, q)
		}
	}

	s.runsJob = true
	w.unlocked(func() {
		<-ctx.Done()
		time.Sleep(jobStopTime)
	})
	s.runsJob, w.jobEnded = false, time.Now()
	w.notef("    the job ends on %s", s)
}

// maySplit reports whether some nodes may not know of each other, because of a cut, a crash or a
// removal. Only then may the job run twice.
func (w *world) maySplit() bool {
	if w.deployment != nil {
		return false
	}
	return w.recentlySilent() || slices.ContainsFunc(w.processes, func(p *process) bool { return p.peers.hasRemoved })
}

// checkMinority checks that the job has left a node that the network has cut off from a majority.
// The nodes have had time to notice all faults.
func (s *service) checkMinority() {
	w := s.world
	reaches := func(a, b *process) bool { return a == b || !w.isCut(a.machine, b.machine) }

	members := 0
	for _, q := range w.running() {
		if slices.ContainsFunc(w.running(), func(r *process) bool { return reaches(s.process, r) && reaches(r, q) }) {
			members++
		}
	}
	if s.runsJob && members < w.majority() {
		w.failf("singleton: %s runs the job, but can know of only %d members", s, members)
	}
}

func (s *service) publishBursts(ctx context.Context, topics *pubsub.PubSub) {
	defer topics.Close()

	w := s.world
	w.mu.Lock()
	defer w.mu.Unlock()

	for ctx.Err() == nil {
		stepped := w.stepped
		for range burstSize {
			s.published++
			data := fmt.Append(nil, slices.Index(w.processes, s.process), s.published)
			w.unlocked(func() { _ = topics.Publish(ctx, topic, data) }) // after an error, subscribers must see a gap
		}

		w.unlocked(func() {
			select {
			case <-stepped:
			case <-ctx.Done():
			}
		})
	}
}

func (s *service) receive(_ context.Context, msg pubsub.Message) {
	w := s.world
	w.mu.Lock()
	defer w.mu.Unlock()

	var publisher, number int
	if _, err := fmt.Sscan(string(msg.Data), &publisher, &number); err != nil {
		w.failf("topics: %s got %q: %v", s, msg.Data, err)
	}

	q := w.processes[publisher]
	f := s.feeds[q]
	if number <= f.last {
		w.failf("topics: %s got message %d of %s after message %d", s, number, q, f.last)
	}
	if f.lacks(number - 1) {
		w.failf("topics: %s got message %d of %s after message %d, and no notice of the gap", s, number, q, f.last)
	}
	f.last, f.gap = number, false
}

// lacks reports whether a message has neither arrived nor been covered by a notice.
func (f *feed) lacks(number int) bool { return number > max(f.last, f.before) && !f.gap }

func (s *service) noteGap(gap pubsub.Gap) {
	s.world.mu.Lock()
	defer s.world.mu.Unlock()

	for q, f := range s.feeds {
		if q.node == gap.From {
			f.gap = true
		}
	}
}

// neighbourhood returns this node, its peers and their peers, sorted.
func (p *process) neighbourhood() []cluster.Node {
	nodes := map[cluster.Node]bool{p.node: true}
	for n := range p.linked {
		nodes[n] = true
		maps.Copy(nodes, p.world.processAt(n).linked)
	}
	return slices.Sorted(maps.Keys(nodes))
}

func (s *service) checkSettled() {
	s.checkMembers()
	s.checkOwners()

	for q, f := range s.feeds {
		hasListened := q == s.process || s.linked[q.node] || f.last > 0
		if q.running() && hasListened && f.lacks(q.service.published) {
			s.world.failf("topics: %s got the messages of %s up to %d of %d, and no notice of the gap", s, q, f.last, q.service.published)
		}
	}
}

func (s *service) checkMembers() {
	var nodes []cluster.Node
	for _, m := range s.sup.Members().All() {
		nodes = append(nodes, m.Node)
		if m.State != cluster.Ready && len(s.linked) > 0 {
			s.world.failf("members: %s sees %s as %s", s, m.Node, m.State)
		}
		if m.Linked != (m.Self || s.linked[m.Node]) {
			s.world.failf("members: %s has Linked wrong in %+v", s, m)
		}
	}

	if want := s.neighbourhood(); !slices.Equal(nodes, want) {
		s.world.failf("members: %s sees %v; want %v", s, nodes, want)
	}
}

// checkOwners checks the owners and the job among the nodes that this one sees.
func (s *service) checkOwners() {
	w, nodes := s.world, s.neighbourhood()
	if s.runsJob && len(nodes) < w.majority() {
		w.failf("singleton: %s runs the job with %d members", s, len(nodes))
	}

	copies := 0
	for _, n := range nodes {
		q := w.processAt(n)
		if !slices.Equal(q.neighbourhood(), nodes) {
			return // that takes several missing links, and then nothing is promised
		}
		if here, there := s.owners(), q.service.owners(); !slices.Equal(here, there) {
			w.failf("owners: %s has %v, but %s has %v", s, here, q, there)
		}
		if q.service.runsJob {
			copies++
		}
	}

	if len(nodes) >= w.majority() && copies != 1 {
		w.failf("singleton: the job runs %d times among %v", copies, nodes)
	}
}

func (s *service) owners() (owners []cluster.Node) {
	for _, key := range []string{jobKey, "a", "b", "c", "d", "e"} {
		owner, _ := s.sup.Owner(key) // a node that is alone may not be ready
		owners = append(owners, owner.Node)
	}
	return owners
}
