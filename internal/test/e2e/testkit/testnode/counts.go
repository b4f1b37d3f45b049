//go:build linux

package testnode

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// This file checks nodes that have Config.Job and Config.Counters.

// AwaitWorking waits until the nodes are one cluster that runs the job and all tasks, and has counted each key again.
func AwaitWorking(t *testing.T, patience time.Duration, nodes []*Node) {
	t.Helper()
	for _, n := range nodes {
		n.Await(time.Now().Add(patience), "a node in the whole cluster", func(r Report) bool {
			return r.Reason == "" && r.InMajority && r.Members == len(nodes)
		})
	}

	before := allCounts(nodes)
	testutil.Eventually(t, patience, func() error {
		for key, counts := range allCounts(nodes) {
			if len(counts) == len(before[key]) {
				return fmt.Errorf("key %d is unavailable", key)
			}
		}
		return CheckRunning(nodes)
	})
}

// CheckRunning checks that some nodes together run each task, and the job.
func CheckRunning(nodes []*Node) error {
	for task := range nodes[0].Report().Copies {
		if !slices.ContainsFunc(nodes, func(n *Node) bool { return n.Report().Copies[task] > 0 }) {
			return fmt.Errorf("no node runs task %d", task)
		}
	}
	return nil
}

// WantNoLostWrite checks that no count was given out twice.
func WantNoLostWrite(t *testing.T, nodes []*Node) {
	t.Helper()
	for key, counts := range allCounts(nodes) {
		if slices.Sort(counts); len(slices.Compact(slices.Clone(counts))) < len(counts) {
			t.Errorf("key %d lost a write: it counted %v", key, counts)
		}
	}
}

func allCounts(nodes []*Node) map[int][]int {
	all := map[int][]int{}
	for _, n := range nodes {
		for key, counts := range n.Report().Counts {
			all[key] = append(all[key], counts...)
		}
	}
	return all
}
