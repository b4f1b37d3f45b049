// Package child runs a function of this program in another process. The benchmarks
// and the end-to-end tests start their nodes this way.
//
// The program calls [Main] before anything else:
//
//	child.Main("node", func(ctx context.Context, cfg Config) error {
//		child.Report(State{Ready: true})
//		<-ctx.Done()
//		return nil
//	})
//
// The parent starts a copy of the program and reads its reports:
//
//	p := child.Start(t, child.Command(), "node", Config{})
//	err := p.Receive(&state)
//
// A child stops when its standard input is closed, so it doesn't outlive its parent,
// even if the parent is killed.
package child

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
)

// The environment variables that turn a program into a child.
const (
	envRole   = "CLUSTER_CHILD_ROLE"
	envConfig = "CLUSTER_CHILD_CONFIG"
)

// Main calls run and exits if [Start] started this process with the given role.
// Otherwise it returns immediately. The context is done when the parent calls
// [Process.Stop] or dies. If run fails, Main prints the error and exits with status 1.
func Main[C any](role string, run func(context.Context, C) error) {
	if os.Getenv(envRole) != role {
		return
	}

	if err := runWithConfig(run); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", role, err)
		os.Exit(1)
	}
	os.Exit(0)
}

func runWithConfig[C any](run func(context.Context, C) error) error {
	var config C
	if err := json.Unmarshal([]byte(os.Getenv(envConfig)), &config); err != nil {
		return fmt.Errorf("%s: %w", envConfig, err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() { // ends with the standard input, or with the process
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()

	return run(ctx, config)
}

// Report sends a value to the parent, as JSON on the standard output. It may be called
// from any goroutine.
func Report(value any) {
	// Writing fails only if the parent is gone, which also ends the child's context.
	_ = json.NewEncoder(os.Stdout).Encode(value)
}
