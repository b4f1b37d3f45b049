//go:build race && unix

package testutil

import (
	"os"
	"syscall"
)

const raceDetector = true

// skipExitSleep restarts this process without the race detector's sleep of one second at
// exit. That sleep is for goroutines that are still running, and these tests leave none.
func skipExitSleep() {
	const options = "GORACE"
	if os.Getenv(options) != "" {
		return
	}
	if path, err := os.Executable(); err == nil {
		_ = syscall.Exec(path, os.Args, append(os.Environ(), options+"=atexit_sleep_ms=0")) // after a failure, the tests just take longer
	}
}
