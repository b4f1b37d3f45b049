package linkapi

import "slices"

// A Kind is one of the three ways to connect nodes.
type Kind int

// The kinds.
const (
	KindMesh Kind = iota + 1
	KindMemberlist
	KindCustom // a topology's own Connect, Disconnect, and ListNodes
)

// Capabilities returns what a kind of connector supports. Code that treats the kinds differently checks one of these
// fields, so that each branch says which difference it depends on.
func (k Kind) Capabilities() Capabilities {
	only := func(kinds ...Kind) bool { return slices.Contains(kinds, k) }
	return Capabilities{
		Announces:           only(KindMesh, KindMemberlist),
		HasInstances:        only(KindMesh, KindMemberlist),
		RecognizesSelf:      only(KindMesh, KindMemberlist),
		LimitsDials:         only(KindMesh, KindMemberlist),
		RunsWork:            only(KindMesh),
		DetectsPartitions:   only(KindMesh),
		ChecksFingerprints:  only(KindMesh),
		DelaysDials:         only(KindMemberlist),
		DisconnectsDelisted: only(KindCustom),
	}
}

// Capabilities are the ways in which one [Connector] differs from another. [Kind.Capabilities] has their values.
type Capabilities struct {
	// Announces means that the members tell each other their state, such as whether they have joined or are ready.
	Announces bool
	// HasInstances means that each run of a node has an ID, so that a restart differs from a new connection, and a
	// shutdown from a crash.
	HasInstances bool
	// RecognizesSelf means that Connect notices if a name leads to this node, however that name is spelled.
	RecognizesSelf bool
	// LimitsDials means that addresses take turns if too many of them are due for a dial.
	LimitsDials bool
	// RunsWork means that members may be leaders or store state, which they hand off during shutdown.
	RunsWork bool
	// DetectsPartitions means that the connector can tell a crash from a partition, so that a node can know whether it's
	// in the majority. Every [Snapshot] then has an Agreement.
	DetectsPartitions bool
	// ChecksFingerprints means that Connect can refuse another service that has taken over an address.
	ChecksFingerprints bool
	// DelaysDials means that Connect may wait for seconds before it sends a packet.
	DelaysDials bool
	// DisconnectsDelisted means that this node disconnects a delisted node. Otherwise, that node removes itself.
	DisconnectsDelisted bool
}
