package plan

import (
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// This file has the rule by which new nodes, none of which has a peer that has joined, may start a cluster. They ask of
// each listed address whether it's a running cluster that they're cut off from:
//
//	the address                                        a running cluster?
//	refuses or closes the connection                   no
//	is a name that doesn't exist                       no
//	is silent, and listed as unready or terminating    no
//	is silent                                          maybe, for 5 minutes
//	speaks another protocol, or other TLS algorithms   maybe
//	rejects this node, but hasn't joined either        maybe
//	is silent, but passes its health check             yes
//	rejects this node, and has joined or doesn't say   yes
//
// They start one if there's no "yes", and they outnumber the "maybe"s, or all of those just share an address with a peer.
// An operator's number overrides that: silence and other protocols then count as "no", and with the number 1, a "yes"
// counts only as a "maybe".
//
// The rule has no state. bootstrap.go applies it, and internal/supervise/result.go sorts the errors into its rows.

// signs counts the addresses that are or may be a running cluster.
type signs struct {
	rejecting, healthy        int // yes
	silent, strangers, rivals int // maybe
	twins                     int // those among rivals that share their address with a peer
}

func (a signs) plus(b signs) signs {
	return signs{
		a.rejecting + b.rejecting, a.healthy + b.healthy, a.silent + b.silent, a.strangers + b.strangers, a.rivals + b.rivals,
		a.twins + b.twins,
	}
}

// A health is what discovery says about a listed name.
type health int

const (
	unchecked health = iota
	terminating
	passing
)

// signsOf looks up the addresses behind one name in the table, by how their last dial ended. A dial that was refused or
// closed is in none of a Result's counts: the host is up, and runs nothing or a release without this library.
func signsOf(dial Result, h health) signs {
	n := signs{rejecting: dial.Refusals - dial.Rivals, rivals: dial.Rivals, strangers: dial.Strangers, twins: dial.Twins}
	switch h {
	case terminating:
		// A deleted pod on a dead machine stays listed until somebody removes the machine.
	case passing:
		// Something else can reach the node, so the fault is probably on this side, as with a new network policy.
		n.healthy = dial.Silent
	case unchecked:
		// A dead host and a partition look the same.
		n.silent = dial.Silent
	}
	return n
}

// obstacles returns the signs that still count. expect is Config.BootstrapExpect, and waited is how long silence has
// kept the new nodes waiting.
func (a signs) obstacles(expect int, waited time.Duration) signs {
	switch {
	case expect > 0:
		// The operator's number replaces our guesses about addresses at which no node has shown itself.
		a.silent, a.strangers = 0, 0
	case waited >= linkapi.SilenceWait:
		// Dead hosts may stay listed for good, and nothing else would ever end the wait.
		a.silent = 0
	}
	return a
}

// forbid reports whether obstacles keep a group of connected new nodes from starting a cluster.
func (a signs) forbid(group, expect int) bool {
	yes, maybe := a.rejecting+a.healthy, a.silent+a.strangers+a.rivals
	switch {
	case yes == 0 && maybe == a.twins:
		// A bad release has given several new nodes one address, so only one of them can be a peer. They can't start a
		// cluster, because each counts the others as rivals. Waiting for them would stall the release that repairs them.
		return false
	case expect == 1:
		// The operator lets one node start a cluster, so a single address can't forbid that to a larger group. Being
		// outnumbered still does, which stalls the first node of a release with the wrong secret.
		return yes+maybe >= group
	case yes > 0:
		// Counting would let a large surge of a bad release outvote the running nodes, and the deploy would replace them
		// with nodes that never received their work.
		return true
	default:
		// A tie isn't enough, because the other half may be applying the same rule. More than a tie is, so that a cluster
		// comes back without its dead hosts, and one misconfigured node or stranger can't block the rest.
		return maybe >= group
	}
}
