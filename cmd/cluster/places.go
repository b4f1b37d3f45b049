package main

import (
	"fmt"
	"strconv"
)

// checkPlaces warns if most nodes would fail together, although others run elsewhere.
func (s *survey) checkPlaces() (checks []check) {
	nodes := s.members()
	warn := func(crowd []node, where, places string) {
		if crowd != nil {
			checks = append(checks, check{
				Check:   "places",
				Warning: fmt.Sprintf("%d of the %d nodes run %s: %s", len(crowd), len(nodes), where, list(namesOf(crowd))),
				Fix:     "spread the nodes evenly over at least three " + places,
				Note: "if those nodes stop responding together, the others have no majority, so their singletons, tasks, and keyed " +
					"maps pause for at least 5 minutes, and state whose backup is on one of those nodes too can be lost",
			})
		}
	}

	_, crowd := findCrowd(nodes, func(n node) uint64 { return n.Place.Machine })
	warn(crowd, "on one machine", "machines")
	zone, crowd := findCrowd(nodes, func(n node) string { return n.Place.Zone })
	warn(crowd, "in the zone "+strconv.Quote(zone), "zones")
	return checks
}

// findCrowd returns the place that has more than half of the nodes, and those nodes, if another place is known too.
func findCrowd[P comparable](nodes []node, placeOf func(node) P) (P, []node) {
	var unknown P
	byPlace := map[P][]node{}
	for _, n := range nodes {
		byPlace[placeOf(n)] = append(byPlace[placeOf(n)], n)
	}
	delete(byPlace, unknown)

	for place, crowd := range byPlace {
		if 2*len(crowd) > len(nodes) && len(byPlace) > 1 {
			return place, crowd
		}
	}
	return unknown, nil
}
