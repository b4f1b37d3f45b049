package flow

import (
	"fmt"
	"time"
)

// A request holds its credit until it is answered. If responders send requests themselves, the
// first hops of a burst can hold all the credit that the second hops need. Two rules prevent a hang:
//
//  1. A request with a responder's context is one level deeper than the request that it serves, and
//     each depth has its own credit and room. So the deepest requests always finish.
//  2. A request with another context can't be told from a first hop. So a node watches its own
//     responders: if those of one subject have used up a peer's credit and have answered nothing for
//     JamTime, the node is jammed. It then fails its own requests that wait for credit or room,
//     which frees the responders among their callers.
//
// Every node of a cycle is jammed and has waiting requests, so the second rule finds all cycles.

// JamTime is how long responders may answer nothing while their callers wait for credit, before
// their node counts as jammed.
const JamTime = 2 * time.Second

// ErrDeadlock means that a request was failed by the second rule.
var ErrDeadlock = fmt.Errorf("%w, and this node's own responders are full and answer nothing, "+
	"so they may be waiting for each other; a responder should pass its context to Request", ErrFull)

// jammed reports whether a request that has waited since the given time fails when its node is
// jammed. A short wait is normal, and no part of a cycle.
func jammed(since time.Time) bool { return time.Since(since) >= JamTime/2 }
