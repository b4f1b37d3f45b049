// Package process runs a function of a test as a process on another host. The process
// reports its state to the test. TestMain must call Main first:
//
//	func TestMain(m *testing.M) {
//		process.Main(run) // func run(ctx context.Context, cfg Config) error
//		os.Exit(m.Run())
//	}
//
// The function writes reports to its standard output, each as a line of JSON. The test
// starts the process and waits for a report:
//
//	p := process.Start[Report](t, host, "web-0", Config{Bind: bind})
//	p.Await(deadline, "a link", func(r Report) bool { return len(r.Linked) > 0 })
//
// A Process isn't safe for concurrent use.
package process

import (
	"context"

	"github.com/libcluster-go/cluster/internal/test/child"
)

const role = "test process"

// Main calls run and exits, if this process was started by Start. Otherwise it returns
// immediately. The context is done when the test calls Stop or dies. An error of run is
// written to standard error.
func Main[C any](run func(context.Context, C) error) { child.Main(role, run) }
