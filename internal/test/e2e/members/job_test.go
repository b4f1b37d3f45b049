//go:build linux

package members_test

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/process"
)

// A jobCluster has a process on each host. The hosts are in the order in which they own the job.
type jobCluster struct {
	t     *testing.T
	net   *hosts.Net
	hosts []*hosts.Host
	nodes map[*hosts.Host]*process.Process[report]
	all   []*process.Process[report] // including those that have ended
}

func addresses(net *hosts.Net) (ips []string) {
	for _, h := range net.Hosts {
		ips = append(ips, h.IPv4.String())
	}
	return ips
}

func startJobs(t *testing.T) *jobCluster {
	t.Helper()
	c := &jobCluster{t: t, net: hosts.New(t, size), nodes: map[*hosts.Host]*process.Process[report]{}}
	for _, h := range c.net.Hosts {
		c.start(h)
	}

	for _, node := range c.awaitMembers(c.net.Hosts[0], size, size).Rank {
		i := slices.IndexFunc(addresses(c.net), func(ip string) bool { return ip+":4370" == node.Addr() })
		c.hosts = append(c.hosts, c.net.Hosts[i])
	}
	c.awaitHealthy()
	return c
}

func (c *jobCluster) start(h *hosts.Host) {
	c.t.Helper()
	c.nodes[h] = process.Start[report](c.t, h, h.IPv4.String(), addresses(c.net), secret)
	c.all = append(c.all, c.nodes[h])
}

func (c *jobCluster) await(h *hosts.Host, what string, met func(report) bool) (last report) {
	c.t.Helper()
	c.nodes[h].Await(time.Now().Add(patience), what, func(r report) bool { last = r; return met(r) })
	return last
}

func (c *jobCluster) awaitMembers(h *hosts.Host, ready, linked int) report {
	c.t.Helper()
	return c.await(h, "other numbers of members", func(r report) bool { return r.Ready == ready && r.Linked == linked })
}

// awaitJob waits until the job runs on one host and on no other.
func (c *jobCluster) awaitJob(on *hosts.Host) {
	c.t.Helper()
	for _, h := range c.hosts {
		c.await(h, "the job only on "+on.IPv4.String(), func(r report) bool { return r.running() == (h == on) })
	}
}

func (c *jobCluster) awaitHealthy() {
	c.t.Helper()
	for _, h := range c.hosts {
		c.awaitMembers(h, size, size)
	}
	c.awaitJob(c.hosts[0])
}

// pauses returns the time between each run and the next. An overlap is negative.
func (c *jobCluster) pauses() (pauses []time.Duration) {
	var runs []run
	for _, p := range c.all {
		r, _ := p.Report()
		runs = append(runs, r.Runs...)
	}
	slices.SortFunc(runs, func(a, b run) int { return a.Began.Compare(b.Began) })

	for i, next := range runs[1:] {
		ended := runs[i].Ended
		if ended.IsZero() {
			ended = time.Now()
		}
		pauses = append(pauses, next.Began.Sub(ended))
	}
	return pauses
}

func (c *jobCluster) wantSmooth() {
	c.t.Helper()
	pauses := c.pauses()
	c.t.Logf("%d hand-overs with pauses from %s to %s", len(pauses), slices.Min(pauses), slices.Max(pauses))
	if slices.Min(pauses) < 0 || slices.Max(pauses) >= time.Second {
		c.t.Error("want no overlap, and no pause of a second")
	}
}

// This test measures pauses, so it doesn't run in parallel with the others.
func TestJobInARollingRestart(t *testing.T) {
	c := startJobs(t)
	for i := range repeats(size, 40) {
		h := c.hosts[i%size]
		c.nodes[h].Stop()
		c.start(h)
		c.awaitHealthy()
	}
	c.wantSmooth()
}

func TestJobWithAHostDown(t *testing.T) {
	t.Parallel()
	c := startJobs(t)
	c.nodes[c.hosts[1]].Kill()
	c.awaitMembers(c.hosts[0], size-1, size-1)
	c.net.Pin(c.hosts[1])
	c.net.Isolate(c.hosts[1])

	c.nodes[c.hosts[0]].Stop()
	c.awaitJob(c.hosts[2])
	c.start(c.hosts[0])
	c.awaitJob(c.hosts[0])
	c.wantNoOverlap()
}

// The next two tests measure times, so they don't run in parallel either.

func TestJobAndKeysAfterACrash(t *testing.T) {
	c := startJobs(t)
	crashed := c.awaitMembers(c.hosts[0], size, size).Rank[0]
	killed := time.Now()
	c.nodes[c.hosts[0]].Kill()

	for _, h := range c.hosts[1:] {
		c.await(h, "the job and the keys to move", func(r report) bool {
			return !slices.Contains(r.Owners, crashed) && r.running() == (h == c.hosts[1])
		})
	}
	if took := time.Since(killed); took > time.Second {
		t.Errorf("the job and the keys have moved after %s, want at most 1s", took)
	}
}

func TestJobOnAFrozenNode(t *testing.T) {
	if !isFull() {
		t.Skip("waits for 15 seconds; set CLUSTER_FULL=1")
	}
	c := startJobs(t)
	frozen, successor := c.hosts[0], c.hosts[1]
	before, _ := c.nodes[frozen].Report()

	c.nodes[frozen].Signal(syscall.SIGSTOP)
	resume := time.After(15 * time.Second)
	c.await(successor, "the job", func(r report) bool { return r.running() })
	<-resume
	resumed := time.Now()
	c.nodes[frozen].Signal(syscall.SIGCONT)

	// One of the two copies has to end, and the job returns to its first owner.
	r := c.await(successor, "the end of the job", func(r report) bool { return !r.running() })
	c.awaitHealthy()
	after, _ := c.nodes[frozen].Report()
	ended := r.Runs[len(r.Runs)-1].Ended
	if old := after.Runs[len(before.Runs)-1].Ended; !old.IsZero() && old.Before(ended) {
		ended = old
	}

	t.Logf("the overlap ended %s after the node resumed, including %s for the job to return", ended.Sub(resumed), cleanupTime)
	if ended.Sub(resumed) > time.Second {
		t.Error("want at most 1s")
	}
}

func (c *jobCluster) wantNoOverlap() {
	c.t.Helper()
	pauses := c.pauses()
	c.t.Log("pauses:", pauses)
	if slices.Min(pauses) < 0 {
		c.t.Error("the job has run twice at once")
	}
}

func TestJobWithOneLinkCut(t *testing.T) {
	t.Parallel()
	c := startJobs(t)
	first, second := c.hosts[0], c.hosts[1]
	before := c.awaitMembers(first, size, size)

	c.net.Cut(first, second)
	c.awaitMembers(first, size, size-1)
	c.awaitMembers(second, size, size-1)
	time.Sleep(time.Second) // long enough for a wrong reaction to show
	for h, node := range c.nodes {
		if r, _ := node.Report(); !slices.Equal(r.Owners, before.Owners) || r.running() != (h == first) {
			t.Errorf("%s reports %+v; want no change", h.IPv4, r)
		}
	}

	// The job moves across the cut, and back.
	c.nodes[first].Stop()
	c.awaitJob(second)
	c.start(first)
	c.awaitJob(first)
	c.wantNoOverlap()
}

func TestJobInASplit(t *testing.T) {
	t.Parallel()
	c := startJobs(t)
	for i := range repeats(1, 10) {
		time.Sleep(time.Duration(i) * 700 * time.Millisecond) // cut at different times between two pings
		c.net.Isolate(c.hosts[:2]...)
		cut := time.Now()
		c.awaitJob(c.hosts[2])

		pauses := c.pauses()
		overlap, took := -pauses[len(pauses)-1], time.Since(cut)
		t.Logf("moved after %s; overlap %s, including %s for the job to return", took, overlap, cleanupTime)
		if took > 15*time.Second || overlap > 4*time.Second {
			t.Error("want it to move soon after DownAfter, with an overlap of about a heartbeat at most")
		}

		c.awaitMembers(c.hosts[1], 2, 2)
		c.awaitMembers(c.hosts[3], 3, 3)
		c.awaitJob(c.hosts[2])

		c.net.Heal(c.hosts...)
		c.awaitHealthy()
		t.Log("pauses while healing:", c.pauses()[len(pauses):])
	}
}
