package tasks_test

import (
	"slices"
	"time"
)

// This file has the last step of the random test, and its promise: after a partition, one copy of each task remains,
// and no copy on the larger side gives way.

// repairTime is how long the sides may take to link again, and to end their second copies.
const repairTime = 8 * time.Second

// partition splits a cluster whose MinMembers is 1 into two sides, and repairs it. No row changes meanwhile, because
// Refresh would reach only one of the copies.
func (s *scenario) partition() {
	if s.majority {
		return
	}

	nodes, size := s.random.Perm(s.nodes), 1
	if s.nodes == 4 && s.random.IntN(4) == 0 {
		size = 2
	}
	s.note("the nodes %v are cut off", nodes[:size])
	defer s.beginOutage()()
	s.setMinority(nodes[:size])
	defer s.setMinority(nil)

	// The shortest partitions end before or during the takeover. The longest end before Rebalance moves a shard.
	s.cluster.Partition(nodes[:size], nodes[size:])
	time.Sleep(10*time.Second + s.upTo([]time.Duration{8 * time.Second, 45 * time.Second}[s.random.IntN(2)]))

	var mustStay map[string]*run // between equal sides, either copy may stay
	if 2*size < s.nodes {
		mustStay = s.runsOfMajority()
	}
	s.note("the partition ends")
	s.cluster.Heal()
	time.Sleep(repairTime)
	s.checkRepair(mustStay)
}

func (m *model) setMinority(nodes []int) {
	defer m.lock()()
	m.minority = nodes
}

// areApartLocked reports whether two runs are on different sides of a partition.
func (m *model) areApartLocked(a, b *run) bool {
	return slices.Contains(m.minority, a.node.Index) != slices.Contains(m.minority, b.node.Index)
}

// runsOfMajority returns the runs of the healthy tasks on the larger side, by ID.
func (m *model) runsOfMajority() map[string]*run {
	defer m.lock()()
	runs := map[string]*run{}
	for id, h := range m.tasks {
		for _, r := range h.runs {
			if r.Kind == healthy && !slices.Contains(m.minority, r.node.Index) {
				runs[id] = r
			}
		}
	}
	return runs
}

func (m *model) checkRepair(mustStay map[string]*run) {
	defer m.lock()()
	for id, h := range m.tasks {
		if r := mustStay[id]; r != nil && !r.told.IsZero() {
			m.failLocked(id, "has given way on node %d, which was on the larger side", r.node.Index)
		}
		if h.current().Kind == healthy && len(h.runs) != 1 {
			m.failLocked(id, "has %d runs after the repair of a partition", len(h.runs))
		}
	}
}
