package testutil

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Build runs "go build" in dir, and returns the path of the executable. target is a package or a file. env adds
// variables such as "CGO_ENABLED=0". The executable is deleted when the test ends.
func Build(tb testing.TB, dir, target string, env ...string) string {
	tb.Helper()
	program := filepath.Join(tb.TempDir(), "node")
	cmd := exec.CommandContext(tb.Context(),
		"go", "build", "-C", dir, "-buildvcs=false", "-ldflags=-w", "-o", program, target)
	cmd.Env = append(os.Environ(), env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		tb.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return program
}
