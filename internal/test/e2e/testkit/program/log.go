package program

// A supervisor's log is all that most programs show. Tests recognize its lines by these patterns, so a change
// of wording needs only a change here.
const (
	Connected    = "node connected"
	Disconnected = "node disconnected"
	Ready        = "this node is ready"
	NodeLost     = "any state it had is lost"
)
