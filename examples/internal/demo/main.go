// Package demo drives the quickstart: it starts nodes as processes, kills and restarts
// them, and draws their links in the terminal. A real service needs none of this.
package demo

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const maxNodes = 50

type options struct {
	size    int
	stay    bool
	timeout time.Duration // how long each step of the demo may take
}

// Main runs the demo with processes that each call runNode, and exits. The status is 1 if
// a step fails, 2 for a wrong command line, and 130 after an interrupt.
func Main(runNode func(context.Context, Node) error) {
	signal.Ignore(syscall.SIGPIPE) // a write fails instead, so that we can clean up

	if dir := os.Getenv(envDir); dir != "" { // the demo has started this process
		node := Node{Dir: dir, StatusAddr: os.Getenv(envStatusAddr)}
		if err := node.run(runNode); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}

	opts, err := parseFlags()
	if err != nil {
		exit(2, err)
	}

	err = runUntilSignal(opts)
	switch {
	case errors.Is(err, context.Canceled):
		exit(130, "interrupted")
	case err != nil:
		exit(1, err)
	}
	os.Exit(0)
}

func exit(status int, reason any) {
	fmt.Fprintln(os.Stderr, "quickstart:", reason)
	os.Exit(status)
}

func runUntilSignal(opts options) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second Ctrl-C ends the program immediately

	// A closing terminal may send SIGHUP twice. Under nohup, the signal stays ignored.
	if !signal.Ignored(syscall.SIGHUP) {
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer stop()
	}
	return run(ctx, opts)
}

func parseFlags() (options, error) {
	var opts options
	flags := flag.NewFlagSet("quickstart", flag.ExitOnError)
	flags.IntVar(&opts.size, "nodes", 5, fmt.Sprintf("how many processes to start, 2 to %d", maxNodes))
	flags.BoolVar(&opts.stay, "stay", false, "keep the cluster running until Ctrl-C, with a status page")
	flags.DurationVar(&opts.timeout, "timeout", 30*time.Second, "how long each step may take")
	_ = flags.Parse(os.Args[1:]) // exits on an error

	switch {
	case flags.NArg() > 0:
		return opts, fmt.Errorf("unexpected argument %q; -help lists the flags", flags.Arg(0))
	case opts.size < 2 || opts.size > maxNodes:
		return opts, fmt.Errorf("-nodes is %d; want 2 to %d", opts.size, maxNodes)
	case opts.timeout <= 0:
		return opts, fmt.Errorf("-timeout is %s; want a positive duration, such as 10s", opts.timeout)
	}
	return opts, nil
}
