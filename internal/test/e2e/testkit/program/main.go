package program

import (
	"context"

	"github.com/libcluster-go/cluster/internal/testkit/child"
)

const role = "test process"

// Main calls run and exits, if [StartFunc] has started this process. Otherwise it returns immediately. TestMain calls
// Main first. The context is done when the test stops the process, or dies.
func Main[C any](run func(context.Context, C) error) { child.Main(role, run) }
