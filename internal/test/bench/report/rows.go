package main

import "fmt"

// A row is one line of the table.
type row struct {
	title     string
	benchmark string // without "Benchmark" and "/system=…"
	metric    string // the unit that the benchmark reports
	unit      string // the unit that the table shows
	other     string // the system to compare with; empty if there is none
}

// ours is the name of this library's system in all benchmarks.
const ours = "mesh"

// rate is the only metric for which higher is better.
const rate = "msgs/s"

func allRows(nodes int) []row { return append(trafficRows(), clusterRows(nodes)...) }

func trafficRows() []row {
	return []row{
		{"CallOwner with JSON, 64 callers", "Call/JSON-64-callers", rate, "/s", "gRPC"},
		{"CallOwner with Protocol Buffers, 64 callers", "Call/protobuf-64-callers", rate, "/s", "gRPC"},
		{"CallOwner with JSON, 1 caller", "Call/JSON-1-caller", rate, "/s", "gRPC"},
		{"CallOwner with keyed's Do, CPU for a count", "Counter", "cpu-µs", " µs", "Redis"},
		{"examples/visits, CPU for a visit, 3 processes", "Visits/3-processes", "cpu-µs", " µs", "Redis"},
		{"examples/visits, CPU for a visit, 10 processes", "Visits/10-processes", "cpu-µs", " µs", "Redis"},
		{"requests, 1 caller", "Requests/1-caller", rate, "/s", "gRPC"},
		{"requests, 64 callers", "Requests/64-callers", rate, "/s", "gRPC"},
		{"requests, 64 callers, GOMAXPROCS=1", "Requests/64-callers-1-proc", rate, "/s", "gRPC"},
		{"requests that take 50 ms, 1,000 callers", "Requests/1000-callers-50ms", rate, "/s", "gRPC"},
		{"requests of 256 KiB", "Requests/256KiB", rate, "/s", "gRPC"},
		{"requests of 256 KiB, 8 callers", "Requests/256KiB-8-callers", rate, "/s", "gRPC"},
		{"one way, 64 B", "OneWay/64B", rate, "/s", "gRPC"},
		{"one way, 1 KiB", "OneWay/1KiB", rate, "/s", "gRPC"},
		{"one way, 1 KiB, 100 ms round trip", "OneWay/1KiB-100ms", rate, "/s", "gRPC"},
		{"one way, 256 KiB", "OneWay/256KiB", rate, "/s", "gRPC"},
		{"one way, 4 MiB", "OneWay/4MiB", rate, "/s", "gRPC"},
		{"p99 of small requests beside 4 MiB messages", "Beside", "p99-ms", " ms", "gRPC"},
		{"a 2 MiB reply beside a slow peer's backlog", "SlowPeer", "beside/alone", " × alone", ""},
		{"opening a stream", "OpenStream", rate, "/s", "gRPC"},
		{"HTTP route, 1 kB, 64 clients", "Route/1kB", rate, "/s", "ReverseProxy"},
		{"HTTP route, 1 kB, 1 % packet loss", "LossyRoute", rate, "/s", "ReverseProxy"},
		{"HTTP route, a request behind 16 downloads", "FullRoute/1-behind-16", "small-ms", " ms", "ReverseProxy"},
		{"HTTP route, ten at once behind 100 downloads", "FullRoute/10-behind-100", "small-ms", " ms", "ReverseProxy"},
		{"HTTP route, CPU for 1 kB", "Route/1kB", "cpu-µs", " µs", "ReverseProxy"},
		{"HTTP route, CPU for 1 kB, both with TLS", "Route/1kB", "cpu-µs", " µs", "HAProxy"},
		{"HTTP route, CPU in a cold burst of 1,000", "Route/burst", "cpu-µs", " µs", "ReverseProxy"},
		{"HTTP route, CPU for 1 MB down", "Route/1MB-down", "cpu-µs", " µs", "ReverseProxy"},
		{"HTTP route, CPU for 1 MB up", "Route/1MB-up", "cpu-µs", " µs", "ReverseProxy"},
		{"HTTP route, memory per WebSocket", "Route/WebSockets", "memory-kB", " kB", "ReverseProxy"},
		{"HTTP route, memory per stalled download", "Route/stalled", "memory-kB", " kB", ""},
		{"HTTP route, the same with HTTP/2", "Route/stalled-HTTP2", "memory-kB", " kB", ""},
		{"publishing 64 B to 4 nodes, deliveries", "Publish", rate, "/s", "NATS"},
		{"a topic for each user, CPU for a publication", "Users/steady", "cpu-µs", " µs", "NATS"},
		{"a topic for each user, while users come and go", "Users/churn", "cpu-µs", " µs", "NATS"},
	}
}

func clusterRows(nodes int) []row {
	cluster := fmt.Sprintf("%d processes: ", nodes)

	return []row{
		{"owner of a key, 10 nodes", "Owner/10-nodes", "ns/op", " ns", "ckit"},
		{"owner of a key, 100 nodes", "Owner/100-nodes", "ns/op", " ns", "ckit"},
		{"keys of the fullest of 10 owners", "Balance", "max/mean", " × mean", "ckit"},
		{cluster + "time to form", "Cluster", "form-s", " s", "memberlist"},
		{cluster + "links lost", "Cluster", "lost-links", "", ""},
		{cluster + "CPU per node for a join", "Cluster", "join-cpu-ms", " ms", ""},
		{cluster + "traffic per node for a join", "Cluster", "join-kB", " kB", ""},
		{cluster + "CPU per idle node", "Cluster", "idle-cpu-ms/s", " ms/s", "memberlist"},
		{cluster + "traffic per idle node", "Cluster", "idle-kB/s", " kB/s", "memberlist"},
		{cluster + "live memory per idle node", "Cluster", "memory-kB", " kB", "memberlist"},
		{cluster + "resident memory per idle node", "Cluster", "resident-MB", " MB", "memberlist"},
		{"Healing of 3 nodes after an outage of two minutes", "Heal", "heal-s", " s", "memberlist"},
		{"20 processes: all notice a killed one", "Restart", "notice-ms", " ms", ""},
		{"20 processes: a restarted one is relinked", "Restart", "relink-ms", " ms", ""},
	}
}

// name returns the full name of the row's benchmark for a system.
func (r row) name(system string) string { return r.benchmark + "/system=" + system }

func (r row) systems() []string {
	if r.other == "" {
		return []string{ours}
	}
	return []string{ours, r.other}
}
