package keyed

import (
	"fmt"
	"log/slog"
	"time"
)

// A release that changes a map's type can't decode the old values. It keeps them and passes them on, so that a rollback
// finds them all. After the rollback, the values that the bad release wrote are the undecodable ones. Their keys would
// fail forever, so such a value is dropped at its Entry.Expires. That time moves with the value, and ends as soon as a
// node can decode it.

// keepUndecodableFor is how long people have to notice a bad release and roll it back.
const keepUndecodableFor = time.Hour

// errUndecodable wraps ErrUnavailable, so that the calls that fail with it trigger an alert.
var errUndecodable = fmt.Errorf("%w: its value can't be decoded; if a release changed its type, roll it back, "+
	"or add an UnmarshalJSON that accepts both forms", ErrUnavailable)

func undecodable(key string) error { return fmt.Errorf("key %.140q: %w", key, errUndecodable) }

func (m *Map[V]) logUndecodable(cause error) {
	m.log.Limited(slog.LevelError, "can't decode a value, so calls for its key fail", m.name, "map", m.name, "error", cause,
		"hint", "if a release changed the type, roll it back; the value is dropped after an hour")
}

// noteDecoding starts or ends the hour of a value that this node has just tried to decode.
func (m *Map[V]) noteDecoding(key string, succeeded bool) {
	switch e := m.directory.Entry(key); {
	case e == nil: // it has stayed on another node
		return
	case succeeded:
		m.directory.SetExpires(key, e, 0)
		return
	case e.Expires == 0:
		m.directory.SetExpires(key, e, m.now()+keepUndecodableFor)
	}

	if !m.dropsUndecodable {
		m.dropsUndecodable = true
		m.spawn(&m.background, m.dropUndecodable)
	}
}

// dropUndecodable waits for a while, and drops the values whose hour would end before the next round. It starts that
// round if others are left.
// May release m.mu.
func (m *Map[V]) dropUndecodable() {
	m.sleep(m.life, maxSweepInterval, nil)
	m.dropsUndecodable = false // the scan may miss a value that arrives meanwhile, so that one starts another round
	if m.life.Err() != nil {
		return
	}

	dropped := 0
	for key, e := range m.scan {
		switch {
		case e.Expires == 0:
		case e.Expires > m.now()+maxSweepInterval || m.isBusy(key):
			m.noteDecoding(key, false)
		default:
			m.forget(key)
			dropped++
		}
	}
	if dropped > 0 {
		m.counts.Lost += int64(dropped)
		m.log.Limited(slog.LevelWarn, "dropping values that have been undecodable for an hour", m.name,
			"map", m.name, "values", dropped)
	}
}
