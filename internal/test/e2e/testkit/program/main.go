package program

import (
	"context"
	"fmt"

	"github.com/libcluster-go/cluster/internal/testkit/child"
)

// Main calls run and exits, if [StartFunc] has started this process with a config of type C. Otherwise it returns
// immediately. TestMain calls Main first, once for each type. The context is done when the test stops the process, or dies.
func Main[C any](run func(context.Context, C) error) { child.Main(role(*new(C)), run) }

func role(config any) string { return fmt.Sprintf("%T", config) }
