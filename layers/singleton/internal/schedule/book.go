package schedule

import (
	"context"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/diagnostics"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/relay"
	"github.com/libcluster-go/cluster/layers/internal/workload"
	"github.com/libcluster-go/cluster/transport/mesh"
)

const (
	// keepFor is how long a ledger outlasts its job, so that a program can reload its jobs without losing a run. A job
	// that was off for longer starts over, instead of making up for the runs that nobody wanted.
	keepFor = time.Minute
	// greetTimeout limits a request to a new member. If it fails, the leader makes up for it.
	greetTimeout = time.Minute
)

// A book has the ledgers of one node. All of them share one goroutine that watches the members, so that an idle job
// costs little more than its singleton.
type book struct {
	sup *cluster.Supervisor

	mu       sync.Mutex
	pages    map[string]*page // by the job's name
	calls    int              // of Join, that haven't left
	endWatch func()           // set while there are any
}

type page struct {
	ledger *ledger
	leader *leader   // that of the latest call
	calls  int       // two of them overlap during a reload
	leftAt time.Time // when the last one left
}

func (p *page) isExpired() bool { return p.calls == 0 && time.Since(p.leftAt) > keepFor }

// Join makes this node keep a job's progress. lead is the function of the job's singleton. The caller calls leave once
// that has ended. now is the wall clock.
func Join(sup *cluster.Supervisor, job Job, times Times, now func() time.Time) (
	lead func(context.Context) error, leave func(), _ error,
) {
	core := layer.CoreOf(sup)
	if core.Mesh == nil {
		return nil, nil, linkapi.ErrNoTransport
	}
	b := layer.Attach(core.Layers, &book{sup: sup, pages: map[string]*page{}})
	workload.Of(core).Schedules.Set(b)
	p, l := b.open(job, times, now)
	if err := sup.Mesh().Respond(relay.SchedulePrefix+job.Name, b.responder(p)); err != nil && !core.Lifecycle.Stopping() {
		b.close(p)
		return nil, nil, err
	}

	// The members that appear from now on are up to watch. Asking all at once would take a goroutine for each job and member.
	ctx, cancel := context.WithCancel(context.Background())
	var greeting sync.WaitGroup
	greeting.Go(func() {
		for _, m := range sup.Members().All() {
			if !m.Self {
				_, _ = p.ledger.ask(ctx, m, greetTimeout)
			}
		}
	})
	return l.run, func() { cancel(); greeting.Wait(); b.close(p) }, nil
}

// responder answers for a ledger until it expires, and then like a node that's no candidate.
func (b *book) responder(p *page) func(context.Context, mesh.Message) ([]byte, error) {
	return func(ctx context.Context, msg mesh.Message) ([]byte, error) {
		b.mu.Lock()
		isExpired := p.isExpired()
		b.mu.Unlock()
		if isExpired {
			return nil, nil
		}
		return p.ledger.respond(ctx, msg)
	}
}

func (b *book) open(job Job, times Times, now func() time.Time) (*page, *leader) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for other, p := range b.pages {
		if p.isExpired() {
			delete(b.pages, other)
			_ = b.sup.Mesh().Respond(relay.SchedulePrefix+other, nil) // fails only if the mesh is closed
		}
	}

	p := b.pages[job.Name]
	if p == nil {
		p = &page{ledger: &ledger{sup: b.sup, name: job.Name, now: now}}
		b.pages[job.Name] = p
	}
	p.leader = &leader{job: job, times: times, ledger: p.ledger}
	p.calls++
	if b.calls++; b.calls == 1 {
		ctx, cancel := context.WithCancel(context.Background())
		var watching sync.WaitGroup
		watching.Go(func() { b.watch(ctx) })
		b.endWatch = func() { cancel(); watching.Wait() }
	}
	return p, p.leader
}

func (b *book) close(p *page) {
	b.mu.Lock()
	p.calls, p.leftAt = p.calls-1, time.Now()
	b.calls--
	isLast, endWatch := b.calls == 0, b.endWatch
	b.mu.Unlock()
	if isLast {
		endWatch()
	}
}

// watch compares all ledgers with each member that appears, or whose link begins or ends. A request may have been lost
// with that link.
func (b *book) watch(ctx context.Context) {
	var greetings sync.WaitGroup
	defer greetings.Wait()
	var before map[string]bool // whether each instance was linked
	for members := range b.sup.WatchMembers(ctx) {
		linked := map[string]bool{}
		for _, m := range members.All() {
			linked[m.Instance] = m.Linked
			if wasLinked, wasMember := before[m.Instance]; !m.Self && (!wasMember || wasLinked != m.Linked) {
				greetings.Go(func() { b.greet(ctx, m) })
			}
		}
		before = linked
	}
}

func (b *book) greet(ctx context.Context, m cluster.Member) {
	for _, l := range b.leaders() {
		_, _ = l.ledger.ask(ctx, m, greetTimeout)
	}
}

// leaders returns those of the pages that haven't expired. A new node that got an expired progress would go on from there.
func (b *book) leaders() (all []*leader) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.pages {
		if !p.isExpired() {
			all = append(all, p.leader)
		}
	}
	return all
}

// ReportDropped implements [workload.Schedules]. The end of a job's call would be too early, because it may be a reload.
func (b *book) ReportDropped() {
	var reports sync.WaitGroup
	for _, l := range b.leaders() {
		reports.Go(l.reportDropped)
	}
	reports.Wait()
}

// AddStatus implements [layer.Layer].
func (b *book) AddStatus(st *diagnostics.Status) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range st.Singletons {
		s := &st.Singletons[i]
		page := b.pages[s.Name]
		if page == nil || page.calls == 0 {
			continue
		}

		p, now, times := page.ledger.get(), page.ledger.now(), page.leader.times
		s.NextDue = times.Next(now)
		if isPending := p.RunsOn == "" && p.follows(times) && !p.isAhead(now); isPending {
			s.NextDue = p.nextDue(times, now)
		}
		if p.SucceededAt != 0 {
			s.LastSuccess = time.Unix(p.SucceededAt, 0).In(times.zone)
		}
		if p.MissedAt != 0 {
			s.Missed, s.MissedAt = p.Missed, time.Unix(p.MissedAt, 0).In(times.zone)
		}
	}
}
