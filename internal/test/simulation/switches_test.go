package simulation_test

// These switch on the parts of the simulation that the library can't pass yet.
const (
	wrapTransports = true // some processes run with struct{ cluster.Transport }

	someDontOffer       = true // not all nodes offer a singleton, and a rollout adds it
	checkPromptStart    = true // a singleton runs within 1 s of having a candidate
	checkSingletonStays = true // it stays where it is while MinMembers remain linked
	checkFailover       = true // one that fails on one node runs on another
	checkMajority       = true // with a majority as MinMembers, a stable network has one copy

	checkGapWithoutLink = true // a gap covers the messages of a member that isn't linked, too
	checkNoNeedlessGap  = true // a calm cluster that loses no message reports no gap
)
