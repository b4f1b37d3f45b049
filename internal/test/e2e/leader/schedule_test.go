//go:build linux

package leader_test

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/strategy/static"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

type schedulerConfig struct {
	Hosts       []string
	IsCandidate bool
}

// runScheduler is a node with a job that is due every other second.
func runScheduler(ctx context.Context, config schedulerConfig) error {
	sup, err := cluster.Start([]cluster.Topology{{Name: "jobs", Strategy: static.Strategy{Hosts: config.Hosts}}})
	if err != nil {
		return err
	}
	defer sup.Stop()
	if !config.IsCandidate {
		<-ctx.Done()
		return nil
	}
	return singleton.Schedule(ctx, sup, singleton.ScheduledJob{
		Name: "job", Cron: "@every 2s",
		Run: func(_ context.Context, due time.Time) error { log.Print("RUN ", due.Unix(), ";"); return nil },
	})
}

// schedulers are two candidates, and a third node that has no job.
type schedulers struct {
	t     *testing.T
	net   *hosts.Net
	nodes [3]*program.Func[struct{}]
	all   map[*program.Program]int // with their hosts
}

func (s *schedulers) start(i int) {
	cmd := s.net.Hosts[i].Self("LIBCLUSTER_SECRET=the-secret-of-these-tests")
	s.nodes[i] = program.StartFunc[struct{}](s.t, fmt.Sprint("node ", i), cmd, schedulerConfig{s.net.Addresses(), i < 2})
	s.all[s.nodes[i].Program] = i
}

type scheduledRun struct{ due, host int }

func (s *schedulers) runs() (runs []scheduledRun) {
	line := regexp.MustCompile(`RUN (\d+);`)
	for p, host := range s.all {
		for _, match := range line.FindAllStringSubmatch(p.Log(), -1) {
			runs = append(runs, scheduledRun{testutil.MustGet(strconv.Atoi(match[1])), host})
		}
	}
	slices.SortFunc(runs, func(a, b scheduledRun) int { return cmp.Compare(a.due, b.due) })
	return runs
}

// catchUp waits for a run that isn't due yet, and returns its host in the middle between two runs.
func (s *schedulers) catchUp() (leader int) {
	s.t.Helper()
	began := int(time.Now().Unix())
	testutil.Await(s.t, 3*time.Minute, "the job catches up", func() bool {
		runs := s.runs()
		if len(runs) == 0 {
			return false
		}
		last := runs[len(runs)-1]
		leader = last.host
		age := time.Since(time.Unix(int64(last.due), 0))
		return last.due > began && age > 800*time.Millisecond && age < 1200*time.Millisecond
	})
	return leader
}

// awaitLinks waits until a node is connected to both others.
func (s *schedulers) awaitLinks(i int) {
	s.nodes[i].AwaitFunc(time.Now().Add(time.Minute), "two links", func(log string) bool {
		return strings.Count(log, program.Connected)-strings.Count(log, program.Disconnected) == 2
	})
}

func (s *schedulers) rejoin(i int) {
	s.start(i)
	s.awaitLinks(i)
}

func TestScheduleRunsEachDueTimeOnce(t *testing.T) {
	testutil.SkipUnlessFull(t) // it waits for three failures to be detected
	t.Parallel()
	s := &schedulers{t: t, net: hosts.New(t, 3), all: map[*program.Program]int{}}
	for i := range s.nodes {
		s.start(i)
	}

	for _, fault := range []struct {
		name   string
		happen func(leader int)
	}{
		{"a deploy", func(i int) { s.nodes[i].Stop(); s.rejoin(i) }},
		{"a crash", func(i int) { s.nodes[i].Kill(); s.catchUp(); s.rejoin(i) }},
		{"a cut link", func(i int) {
			s.net.Cut(s.net.Hosts[:2]...)
			s.catchUp()
			s.nodes[i].Stop()
			s.catchUp()
			s.net.Heal(s.net.Hosts...)
			s.rejoin(i)
		}},
		{"a partition", func(i int) { s.net.Isolate(s.net.Hosts[i]); s.catchUp(); s.net.Heal(s.net.Hosts...); s.awaitLinks(i) }},
		{"a dead host", func(i int) { s.net.Isolate(s.net.Hosts[i]); s.nodes[i].Kill() }},
	} {
		leader := s.catchUp()
		t.Log(time.Now().Unix(), fault.name, "hits node", leader)
		fault.happen(leader)
	}
	s.catchUp()

	runs := s.runs()
	for i, run := range runs {
		if run.due != runs[0].due+2*i {
			t.Fatalf("got the runs %v; want one for every other second", runs)
		}
	}
	t.Log(len(runs), "runs")
}
