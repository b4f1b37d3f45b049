// Package simulation runs whole clusters through random faults in virtual time, and checks the
// rules of DESIGN.md. It has only tests, and they use only the public API.
//
// A seed chooses the size of the cluster, its transport, its sources and about ten steps
// (steps_test.go). Each process has a model of what its sources have told it (model_test.go).
// Every event and every call of the three functions is compared with that model when it happens.
// What must be linked and what must be gone is checked 40 seconds after the last change. Some
// clusters also run a singleton and a topic, and check members and owners (service_test.go).
// One of their steps is a rolling restart under load (deploy_test.go).
//
// A failure prints its seed and its steps. The seed fixes the steps, but not the order of
// goroutines or the library's random backoffs, so a rare failure may need repeating:
//
//	go test ./internal/test/simulation -seed 1234 -count 100
//
// With -v, -seed prints the nodes' logs, too. CLUSTER_FULL=1 runs 10,000 seeds; -seeds sets any number.
package simulation
