package simulation_test

import (
	"iter"
	"reflect"
	"time"

	"github.com/libcluster-go/cluster"
)

// A model says which targets one process wants and which it has dropped, according to rules 1, 2,
// 3 and 6. It shares no code with the library.
type model struct {
	world      *world
	topologies []*topology                // including those that Apply has removed
	dropped    map[cluster.Node]time.Time // when a topology last dropped each target
	hadSince   map[cluster.Node]time.Time // since when that topology had listed it
}

type topology struct {
	name       string
	source     *source
	revision   int
	removed    bool
	lastAnswer cluster.Answer
	entries    map[cluster.Node]*entry
}

// An entry is a target that a topology wants.
type entry struct {
	since   time.Time
	keep    bool      // it is neither dialled nor disconnected
	expires time.Time // the end of its grace; zero if none runs
}

func (m *model) answered(t *topology, a cluster.Answer) {
	m.expire()
	if !reflect.DeepEqual(a, t.lastAnswer) { //nolint:govet // there is only one error
		m.world.changedAt(time.Now())
	}
	t.lastAnswer = a

	if a.Err != nil || len(a.Skipped) > 0 {
		for _, e := range t.entries {
			e.expires = time.Time{}
		}
		return
	}

	if a.Complete {
		t.startGrace()
	}
	t.list(a.Nodes, false)
	t.list(a.Keep, true)
	for _, target := range a.Gone {
		delete(t.entries, target)
		m.dropped[target] = time.Now()
	}
}

func (t *topology) list(targets []cluster.Node, keep bool) {
	for _, target := range targets {
		e := &entry{since: time.Now(), keep: keep}
		if old := t.entries[target]; old != nil && old.keep == keep {
			e.since = old.since
		}
		t.entries[target] = e
	}
}

func (t *topology) startGrace() {
	for _, e := range t.entries {
		if e.expires.IsZero() {
			e.expires = time.Now().Add(removeGrace)
		}
	}
}

// expire drops the targets whose grace has ended. Call it before asking the model.
func (m *model) expire() {
	for _, t := range m.topologies {
		for target, e := range t.entries {
			if e.expires.IsZero() || e.expires.After(time.Now()) {
				continue
			}

			delete(t.entries, target)
			m.world.changedAt(e.expires)
			if e.expires.After(m.dropped[target]) {
				m.dropped[target], m.hadSince[target] = e.expires, e.since
			}
		}
	}
}

// wanted returns the entries of all topologies.
func (m *model) wanted() iter.Seq2[cluster.Node, *entry] {
	return func(yield func(cluster.Node, *entry) bool) {
		for _, t := range m.topologies {
			for target, e := range t.entries {
				if !yield(target, e) {
					return
				}
			}
		}
	}
}

// wants reports whether a topology has a matching entry.
func (m *model) wants(match func(cluster.Node, *entry) bool) bool {
	for target, e := range m.wanted() {
		if match(target, e) {
			return true
		}
	}
	return false
}
