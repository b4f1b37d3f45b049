// Package readme takes programs, files and commands out of the project's README and its guides
// to deploying, so that tests run them exactly as they are printed. A pattern should match a heading, a name or
// the code itself, but never a sentence.
package readme

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/test/testutil"
)

// root returns the directory of the library's module.
func root(tb testing.TB) string {
	tb.Helper()
	const module = "github.com/libcluster-go/cluster"
	out, err := exec.CommandContext(tb.Context(), "go", "list", "-m", "-f", "{{.Dir}}", module).Output()
	if err != nil {
		tb.Fatalf("readme: where is %s? %v", module, err)
	}
	return strings.TrimSpace(string(out))
}

// Find returns the first group of the pattern's first match in the README.
func Find(tb testing.TB, pattern string) string {
	tb.Helper()
	return find(tb, "README.md", pattern)
}

// Recipe is like Find, for the guide to deploying.
func Recipe(tb testing.TB, pattern string) string {
	tb.Helper()
	return find(tb, "docs/deploying.md", pattern)
}

// Operating is like Find, for the guide to operating.
func Operating(tb testing.TB, pattern string) string {
	tb.Helper()
	return find(tb, "docs/operating.md", pattern)
}

// Kubernetes is like Find, for the README of the example for Kubernetes.
func Kubernetes(tb testing.TB, pattern string) string {
	tb.Helper()
	return find(tb, "examples/kubernetes/README.md", pattern)
}

func find(tb testing.TB, file, pattern string) string {
	tb.Helper()
	text, err := os.ReadFile(filepath.Join(root(tb), file))
	if err != nil {
		tb.Fatal(err)
	}
	found := regexp.MustCompile(pattern).FindSubmatch(text)
	if found == nil {
		tb.Fatalf("readme: nothing in %s matches %s", file, pattern)
	}
	return string(found[1])
}

// Commands returns a pattern for the first indented block in the section whose heading begins with the given words.
func Commands(heading string) string {
	const lineOfText = `(?:(?:[^#\n].*)?\n)`
	return `(?m)^#+ ` + regexp.QuoteMeta(heading) + `.*\n` + lineOfText + `*?\n((?:    .+\n)+)`
}

// FirstProgram returns the source of the README's program that prints the members.
func FirstProgram(tb testing.TB) string {
	tb.Helper()
	return Find(tb, "(?s)```go\n(package main\n.*?)```")
}

// Visits returns the source of examples/visits, the HTTP service that the README and the recipes run.
func Visits(tb testing.TB) string {
	tb.Helper()
	return InVisits(tb, "(?s)(.+)")
}

// InVisits is like Find, for the source of examples/visits.
func InVisits(tb testing.TB, pattern string) string {
	tb.Helper()
	return find(tb, "examples/visits/main.go", pattern)
}

// Libcluster is like Find, for the guide for libcluster's users.
func Libcluster(tb testing.TB, pattern string) string {
	tb.Helper()
	return find(tb, "docs/libcluster.md", pattern)
}

// Build builds a program that uses the library and returns the path of the executable, as [testutil.Build] does.
// Both are deleted when the test ends.
func Build(tb testing.TB, source string, env ...string) string {
	tb.Helper()
	file := filepath.Join(tb.TempDir(), "main.go")
	testutil.Must(tb, os.WriteFile(file, []byte(source), 0o600))
	return testutil.Build(tb, root(tb), file, env...)
}
