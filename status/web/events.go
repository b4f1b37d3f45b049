package web

import (
	"fmt"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
)

// maxEvents is how many events are remembered.
const maxEvents = 200

// An Event is an entry in the page's history. Only the first of repeated failures is recorded.
type Event struct {
	Time     time.Time    `json:"time"`
	Type     EventType    `json:"type"`
	Node     cluster.Node `json:"node,omitempty"`
	Topology string       `json:"topology,omitempty"` // empty if no topology lists the node
	Error    string       `json:"error,omitempty"`    // the error, or why a node was disconnected
}

// An EventType is the kind of an [Event].
type EventType string

// The types of events.
const (
	Connected        EventType = "connected"
	Disconnected     EventType = "disconnected"
	ConnectFailed    EventType = "connect_failed"
	DisconnectFailed EventType = "disconnect_failed"
	DiscoveryFailed  EventType = "discovery_failed" // the topology's source can't be asked
	Missed           EventType = "missed"           // some events were lost, because there were too many
)

// recent is a list of the latest events.
type recent struct {
	mu     sync.Mutex
	events []Event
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

func (r *recent) list() []Event {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]Event{}, r.events...)
}

// describe returns the event without its time, or nothing if it isn't worth showing.
func describe(e cluster.Event) Event {
	switch e := e.(type) {
	case cluster.NodeConnected:
		return Event{Type: Connected, Node: e.Node, Topology: e.Topology}
	case cluster.NodeDisconnected:
		return Event{Type: Disconnected, Node: e.Node, Topology: e.Topology, Error: e.Cause.Error()}
	case cluster.ConnectFailed:
		if e.Attempt == 1 {
			return Event{Type: ConnectFailed, Node: e.Node, Topology: e.Topology, Error: e.Err.Error()}
		}
	case cluster.DisconnectFailed:
		if e.Attempt == 1 {
			return Event{Type: DisconnectFailed, Node: e.Node, Topology: e.Topology, Error: e.Err.Error()}
		}
	case cluster.StrategyFailed:
		if e.Failures == 1 {
			return Event{Type: DiscoveryFailed, Topology: e.Topology, Error: e.Err.Error()}
		}
	case cluster.Lagged:
		return Event{Type: Missed, Error: fmt.Sprintf("%d events were missed", e.N)}
	}
	return Event{}
}
