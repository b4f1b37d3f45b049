package main

// workloads returns all workloads. Their targets are the table of goals.
func workloads(s sizes) []workload {
	least := func(ratio float64) goal { return atLeast(ratio).ofPeer() }
	most := func(ratio float64) goal { return atMost(ratio).ofPeer() }
	all := []workload{
		oneWayCase(64, 1, s.talk).with(target{"messages", kindFloor, least(0.95), least(1.05)}),
		oneWayCase(64, 8, s.talk).with(target{"messages", kindFloor, least(0.8), least(0.9)}),
		oneWayCase(kib, 1, s.talk).with(target{"messages", kindFloor, least(0.85), least(0.95)}),
		oneWayCase(kib, 8, s.talk).with(target{"messages", kindFloor, least(0.8), least(0.9)}),
		oneWayCase(64*kib, 1, s.talk).with(target{"messages", kindFloor, least(0.9), goal{}}),
		oneWayCase(64*kib, 8, s.talk),
		tripsCase(true, s.talk).with(
			target{"p50", kindFloor, most(1.05), most(0.9)},
			target{"trips", kindGRPC, least(1.25), least(1.5)}),
		tripsCase(false, s.talk),
		mixedCase(s.mixed).with(target{"p50", kindYamux, most(3), goal{}}),
		streamsCase(s.talk),
		broadcastCase(s.nodes, s.casts),
	}
	for _, n := range s.forming {
		w := formingCase(n, defaultExchange, n == s.rivals)
		if n == s.formingGoal {
			w = w.with(target{"CPU", kindBare, most(1.2), goal{}})
		}
		all = append(all, w, formingCase(n, x25519, false))
	}
	return append(all,
		noticingCase(s.nodes, false),
		noticingCase(s.nodes, true).with(target{"time until the last knows", kindBare, most(1.5), goal{}}),
		restartCase(s.nodes, s.restarts).with(target{"time", kindOlder, most(0.5), goal{}}),
		idlingCase(s.nodes, s.idleSecs),
		memoryCase(s.links).with(
			target{"held, when fresh", kindBare, most(1.2), goal{}},
			target{"held, after 256 KiB each way", kindBare, most(1.2), goal{}}))
}
