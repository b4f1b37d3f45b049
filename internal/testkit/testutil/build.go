package testutil

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// Build runs "go build" in dir, and returns the path of the executable. target is a package or a file. env adds
// variables such as "CGO_ENABLED=0". The executable is deleted when the test ends.
//
// If the test has the race detector, the executable gets it too, unless env turns cgo off.
func Build(tb testing.TB, dir, target string, env ...string) string {
	tb.Helper()
	program := filepath.Join(tb.TempDir(), "node")
	race := fmt.Sprint("-race=", raceDetector && !slices.Contains(env, "CGO_ENABLED=0"))
	cmd := exec.CommandContext(tb.Context(),
		"go", "build", "-C", dir, race, "-buildvcs=false", "-ldflags=-w", "-o", program, target)
	cmd.Env = append(os.Environ(), env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		tb.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return program
}
