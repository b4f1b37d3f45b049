//go:build linux

package rollouts_test

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// callers is how many of a workersCluster's nodes have no slots. They come first.
const callers = 2

// A workersCluster runs examples/workers on each host.
type workersCluster struct {
	*cacheCluster

	binary string
	slots  int // of each worker
}

// startWorkers makes the test parallel. Its jobs take real time, so it belongs to the full run.
func startWorkers(t *testing.T, slots int) *workersCluster {
	t.Helper()
	testutil.SkipUnlessFull(t)
	t.Parallel()
	c := &workersCluster{newCacheCluster(t), testutil.Build(t, repository, "./examples/workers"), slots}
	c.client.Timeout = 3 * time.Minute
	for i := range size {
		c.start(i)
	}
	return c
}

func (c *workersCluster) start(i int) {
	c.t.Helper()
	args := c.net.Addresses()
	if i >= callers {
		args = append([]string{"-slots", fmt.Sprint(c.slots)}, args...)
	}
	c.startCommand(i, c.net.Hosts[i].Command(context.Background(), c.binary, args...), "/debug/cluster/readyz")
}

// run runs a job of some seconds through a caller, and calls began with its worker's address at the first line of
// the output. It fails the test if a line is wrong, or if the job succeeds with too few.
func (c *workersCluster) run(caller, seconds int, began func(ip string)) error {
	var in strings.Builder
	for word := range seconds {
		fmt.Fprintln(&in, word)
	}
	url := fmt.Sprintf("http://%s:8080/jobs", c.net.Hosts[caller].IPv4)
	response, err := c.client.Post(url, "text/plain", strings.NewReader(in.String()))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, response.Status)
	}

	lines, n := bufio.NewScanner(response.Body), 0
	for ; lines.Scan(); n++ {
		worker, ok := strings.CutPrefix(lines.Text(), fmt.Sprint(n, " from "))
		if !ok {
			c.t.Errorf("line %d is %q", n, lines.Text())
		}
		if n == 0 {
			began(strings.TrimSuffix(worker, ":4370"))
		}
	}
	if lines.Err() == nil && n != seconds {
		c.t.Errorf("a job has succeeded with %d of %d lines", n, seconds)
	}
	return lines.Err()
}

// Each node gets SIGTERM while it has a job of 60 seconds that has only just begun. More jobs arrive all the time.
func TestWorkersInARollingRestart(t *testing.T) {
	c := startWorkers(t, 20)
	var jobs sync.WaitGroup
	defer jobs.Wait()
	var began sync.Map // the workers' addresses
	submit := func(caller int) {
		jobs.Go(func() {
			if err := c.run(caller, 60, func(ip string) { began.Store(ip, true) }); err != nil {
				t.Errorf("a job has failed: %v", err)
			}
		})
	}

	for caller, nodes := range [][]int{{0, 2, 3}, {1, 4}} {
		began.Clear()
		for _, i := range nodes[1:] {
			testutil.Await(t, patience, "a job on the worker", func() bool {
				submit(caller)
				time.Sleep(2 * time.Second)
				_, ok := began.Load(c.net.Hosts[i].IPv4.String())
				return ok
			})
		}

		for _, i := range nodes {
			c.nodes[i].Signal(syscall.SIGTERM)
		}
		for range 6 {
			time.Sleep(10 * time.Second)
			submit(1 - caller)
		}
		for _, i := range nodes {
			c.nodes[i].Wait()
			c.start(i)
		}
	}
}

// Three workers run two jobs each, and two more jobs wait. One worker is killed, and another freezes.
func TestAFailedWorkerFailsOnlyItsOwnJobs(t *testing.T) {
	const slots, running = 2, 2 * (size - callers)
	c := startWorkers(t, slots)
	survivor := c.net.Hosts[4].IPv4.String()

	var jobs sync.WaitGroup
	defer jobs.Wait()
	began := make(chan struct{}, running+slots)
	for job := range running + slots {
		jobs.Go(func() {
			var worker string
			err := c.run(job%callers, 15, func(ip string) { worker = ip; began <- struct{}{} })
			if worker == "" || (err == nil) != (worker == survivor) {
				t.Errorf("a job on %q has ended with %v; want only those on %s to succeed", worker, err, survivor)
			}
		})
	}
	testutil.Await(t, patience, "a job in each slot", func() bool { return len(began) >= running })

	c.nodes[2].Kill()
	c.nodes[3].Signal(syscall.SIGSTOP)
}
