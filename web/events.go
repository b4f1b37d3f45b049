package web

import (
	"fmt"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
)

// maxEvents is how many events are remembered.
const maxEvents = 200

// An event is an entry in the page's history. Only the first of repeated failures is recorded.
type event struct {
	Time     time.Time    `json:"time"`
	Type     eventType    `json:"type"`
	Node     cluster.Node `json:"node,omitempty"`
	Topology string       `json:"topology,omitempty"` // empty if no topology lists the node
	Error    string       `json:"error,omitempty"`    // the error, or why a node was disconnected
}

// An eventType is the kind of an event.
type eventType string

// The types of events.
const (
	connected        eventType = "connected"
	disconnected     eventType = "disconnected"
	connectFailed    eventType = "connect_failed"
	disconnectFailed eventType = "disconnect_failed"
	discoveryFailed  eventType = "discovery_failed" // the topology's source can't be asked
	missed           eventType = "missed"           // some events were lost, because there were too many
)

// recent is a list of the latest events.
type recent struct {
	mu     sync.Mutex
	events []event
}

func (r *recent) follow(events <-chan cluster.Event) {
	for e := range events {
		if e := describe(e); e.Type != "" {
			e.Time = time.Now()
			r.mu.Lock()
			r.events = append(r.events[max(0, len(r.events)+1-maxEvents):], e)
			r.mu.Unlock()
		}
	}
}

func (r *recent) list() []event {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]event{}, r.events...)
}

// describe returns the event without its time, or nothing if it isn't worth showing.
func describe(e cluster.Event) event {
	switch e := e.(type) {
	case cluster.NodeConnected:
		return event{Type: connected, Node: e.Node, Topology: e.Topology}
	case cluster.NodeDisconnected:
		return event{Type: disconnected, Node: e.Node, Topology: e.Topology, Error: e.Cause.Error()}
	case cluster.ConnectFailed:
		if e.Attempt == 1 {
			return event{Type: connectFailed, Node: e.Node, Topology: e.Topology, Error: e.Err.Error()}
		}
	case cluster.DisconnectFailed:
		if e.Attempt == 1 {
			return event{Type: disconnectFailed, Node: e.Node, Topology: e.Topology, Error: e.Err.Error()}
		}
	case cluster.StrategyFailed:
		if e.Failures == 1 {
			return event{Type: discoveryFailed, Topology: e.Topology, Error: e.Err.Error()}
		}
	case cluster.Lagged:
		return event{Type: missed, Error: fmt.Sprintf("%d events were missed", e.N)}
	}
	return event{}
}
