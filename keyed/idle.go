package keyed

import (
	"strings"
	"time"

	"github.com/libcluster-go/cluster/internal/async/timing"
)

// This file forgets idle values, and wakes the callers of View. A map can't see whether anybody still waits on a
// channel. So it closes the channel of a value that is about to expire, and whoever waits calls View again.

// The bounds of the pause between two searches for idle values.
const (
	minSweepPause = 10 * time.Millisecond
	maxSweepPause = 10 * time.Second
)

func (m *Map[V]) expireIdleValues() {
	for m.life.Err() == nil {
		timing.Sleep(m.life, min(max(m.options.IdleTimeout/4, minSweepPause), maxSweepPause))
		m.sweep(time.Now())
	}
}

func (m *Map[V]) sweep(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, e := range m.table.entries {
		switch idle := now.Sub(e.used); {
		case idle >= m.options.IdleTimeout/2 && m.changed[key] != nil:
			m.wakeViewers(key)
		case idle >= m.options.IdleTimeout && m.turns.tryLock(key):
			m.table.forget(key)
			m.turns.unlock(key)
		}
	}
}

// addViewer returns the channel for a key's next change.
func (m *Map[V]) addViewer(key string) <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.touch(key)

	changed := m.changed[key]
	if changed == nil {
		changed = make(chan struct{})
		m.changed[strings.Clone(key)] = changed
	}
	if e := m.table.entries[key]; e == nil || e.epoch != m.table.epoch { // this caller has just missed wakeAllViewers
		m.wakeViewersSoon(key)
	}
	return changed
}

// The callers of the following methods hold mu.

// touch restarts a key's idle time.
func (m *Map[V]) touch(key string) {
	if e := m.table.entries[key]; e != nil && m.options.IdleTimeout > 0 {
		e.used = time.Now()
	}
}

func (m *Map[V]) wakeViewers(key string) {
	if changed := m.changed[key]; changed != nil {
		delete(m.changed, key)
		close(changed)
	}
}

// wakeViewersSoon is for a value that leaves this node. Without the pause, viewers on two nodes would pull the value
// back and forth as fast as they can.
func (m *Map[V]) wakeViewersSoon(key string) {
	if changed := m.changed[key]; changed != nil {
		delete(m.changed, key)
		time.AfterFunc(maxPause, func() { close(changed) })
	}
}

func (m *Map[V]) wakeAllViewers() {
	for key := range m.changed {
		m.wakeViewers(key)
	}
}
