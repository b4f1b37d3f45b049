package testutil

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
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

// BuildBeforeLayers builds one of today's programs with the library at a commit that had no directory layers yet. The
// program is a single file, and module is the directory of its go.mod in that commit.
func BuildBeforeLayers(tb testing.TB, commit, module, file string) string {
	tb.Helper()
	dir := tb.TempDir()
	extract := exec.CommandContext(tb.Context(), "sh", "-c", `git archive "$0" | tar -xC "$1"`, commit, dir)
	extract.Dir = Root(tb)
	if out, err := extract.CombinedOutput(); err != nil {
		tb.Fatalf("%s: %v\n%s", extract, err, out)
	}

	code := strings.NewReplacer(
		`"github.com/libcluster-go/cluster/layers/singleton"`, "", "/cluster/layers/", "/cluster/",
		"singleton.Run(", "sup.RunSingleton(", ", sup, singleton.Job{", ", cluster.Singleton{",
	).Replace(string(MustGet(os.ReadFile(file))))
	program := filepath.Join(tb.TempDir(), "main.go")
	Must(tb, os.WriteFile(program, []byte(code), 0o600))
	return Build(tb, filepath.Join(dir, module), program)
}
