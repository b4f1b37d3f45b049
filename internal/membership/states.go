package membership

import (
	"fmt"
	"slices"
)

// A listingState is what one source says about a name. A listing starts as hinted. It ends in
// one of two ways: a hint expires, which disconnects nobody; or the source drops the name,
// because it was missing for the grace period or is gone.
type listingState string

const (
	hinted  listingState = "hinted"  // only partial answers vouch for it
	listed  listingState = "listed"  // the last complete answer has it
	missing listingState = "missing" // the last complete answer lacks it
)

func (listingState) transitions() []transition[listingState] {
	return []transition[listingState]{
		{hinted, listed},  // a complete answer has it, or the strategy has finished
		{hinted, missing}, // a complete answer lacks it, or the topology is removed
		{listed, missing}, // a complete answer lacks it, or the topology is removed
		{listed, hinted},  // a new strategy takes over with a partial answer
		{missing, listed}, // a complete answer has it again (by way of hinted)
		{missing, hinted}, // any other answer has it, or a new strategy's first is partial
	}
}

// A targetState says whether and when a name is dialled. A target starts as idle. It ends when
// no source lists it and no peer needs it, but not while it is dialling. [Table.excludes] says when
// this node is excluded.
type targetState string

const (
	idle     targetState = "idle"     // not to be dialled
	waiting  targetState = "waiting"  // leads to no link; dialled when it is due
	dialling targetState = "dialling" // Connect is under way
	reached  targetState = "reached"  // leads to a linked peer, or to this node
)

func (targetState) transitions() []transition[targetState] {
	return []transition[targetState]{
		{idle, waiting},     // it is wanted
		{waiting, dialling}, // it is due
		{waiting, reached},  // the peer has dialled, or it is this node's address
		{waiting, idle},     // answers have it only in Keep, or this node is excluded
		{dialling, reached}, // Connect has returned, and it leads somewhere
		{dialling, waiting}, // Connect has returned, and it doesn't
		{reached, dialling}, // an alias is checked again, because it may lead to more peers
		{reached, waiting},  // its last link has ended
		{reached, idle},     // answers have it only in Keep, or this node is excluded
	}
}

// A peerState says whether an instance is linked, and whether it is welcome. A peer starts as
// known. It ends only while it is neither linked nor reported: immediately if another instance is
// linked at its address, or if it is known and no listed name stands for it; otherwise after
// banTTL as known or banned.
//
// A peer is removed when a source drops it, when the last source ends, or when this node adopts a
// peer's removal. That is undone when it is listed again under any name, when a first source is
// added, or when no listed peer announces the adopted removal any more.
type peerState string

const (
	known   peerState = "known"   // no link; dialled only while it is listed or reported
	linked  peerState = "linked"  // has a link
	lost    peerState = "lost"    // no link; remembered and dialled for the hint TTL
	dropped peerState = "dropped" // has a link, which is to be disconnected
	banned  peerState = "banned"  // no link; not dialled even if peers report it
)

func (peerState) transitions() []transition[peerState] {
	return []transition[peerState]{
		{known, linked},   // a link comes up
		{known, banned},   // it is removed
		{linked, lost},    // the link breaks
		{linked, known},   // it leaves on purpose, or the link ends and it has no instance
		{linked, dropped}, // it is removed
		{lost, linked},    // a link comes up
		{lost, known},     // the hint TTL is over
		{lost, banned},    // it is removed
		{dropped, banned}, // the link ends
		{dropped, linked}, // its removal is undone
		{banned, dropped}, // a link comes up
		{banned, lost},    // its adopted removal is no longer announced
		{banned, known},   // its removal is undone
	}
}

type transition[S any] struct{ from, to S }

type state[S any] interface {
	~string
	transitions() []transition[S]
}

// move changes a state. A transition that the tables above lack is a bug in this package.
func move[S state[S]](current *S, to S) {
	if *current != to && !slices.Contains(to.transitions(), transition[S]{*current, to}) {
		panic(fmt.Sprintf("membership: invalid transition from %s to %s", *current, to))
	}
	*current = to
}
