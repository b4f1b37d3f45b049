package sqltable

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/libcluster-go/cluster/internal/logs"
	"github.com/libcluster-go/cluster/internal/settings"
	"github.com/libcluster-go/cluster/transport"
)

// A twin is another node's row with this node's address. Usually, this node's crashed predecessor left it behind. But if
// it's being renewed, two nodes take each other's address for their own, and each would start a cluster.

const (
	// instanceLength is how much of a row's ID is the same for all topologies of one node.
	instanceLength = 13

	// A new node reads the table every twinPoll until a twin's renewal is twinMargin late, but it expects one within
	// maxTwinWait. The margin covers a slow statement, and that the table has only whole seconds.
	twinPoll    = 500 * time.Millisecond
	twinMargin  = time.Second
	maxTwinWait = 30 * time.Second

	// twinMisses is for how many intervals a twin that was running must miss its renewal to count as gone.
	twinMisses = 3
)

// errMayHaveTwin means that it's too early to tell whether a twin is running.
var errMayHaveTwin = errors.New("a recent row has this node's address")

type twin struct {
	since      time.Time // when this node first read the row
	renewed    int64
	lifeLeft   int // for how many more reads it counts as running, whatever its age; a database outage ages every row
	hasRenewed bool
}

// checkTwins compares the twins with those of the previous read. It returns an error if one is running, or may be.
func (m *member) checkTwins(rows []row) error {
	var running, recent error
	wait := min(m.Interval, maxTwinWait) + twinMargin
	twins := map[string]twin{}
	for _, r := range rows {
		if transport.Node(r.node).Addr() != m.registered.Addr() || strings.HasPrefix(r.id, m.id[:instanceLength]) {
			continue
		}

		t, seen := m.twins[r.id]
		if !seen {
			t.since = time.Now()
		} else if t.renewed != r.renewed {
			t.hasRenewed, t.lifeLeft = true, twinMisses
		}
		switch {
		case t.lifeLeft > 0 || t.hasRenewed && !r.isExpired(twinMisses*m.Interval+twinMargin):
			running = logs.WithHint(fmt.Errorf("%w, %s", settings.ErrSharedAddress, m.registered.Addr()),
				"check that each node has its own LIBCLUSTER_ADVERTISE, at which the others can reach it")
		case !m.refreshed && !r.isExpired(wait) && time.Since(t.since) < wait:
			recent = errMayHaveTwin
		}
		t.renewed, t.lifeLeft = r.renewed, t.lifeLeft-1
		twins[r.id] = t
	}

	m.twins = twins
	return cmp.Or(running, recent)
}
