package testutil

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Root returns the root directory of the repository, in which the test must run.
func Root(tb testing.TB) string {
	tb.Helper()
	for dir := MustGet(os.Getwd()); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if text, _ := os.ReadFile(filepath.Join(dir, "go.mod")); strings.HasPrefix(string(text), rootModule) {
			return dir
		}
	}
	tb.Fatalf("no directory above this one has a go.mod that begins with %q", rootModule)
	return ""
}

const rootModule = "module github.com/libcluster-go/cluster\n"

// Read returns the text of a file of the repository. The path starts at the root, as in "docs/discovery.md".
func Read(tb testing.TB, file string) string {
	tb.Helper()
	text, err := os.ReadFile(filepath.Join(Root(tb), file))
	Must(tb, err)
	return string(text)
}

// Find returns the first group of the pattern's first match in a file of the repository, so that a test can run what
// a guide prints. The pattern should match a heading, a name or the code itself, but never a sentence.
func Find(tb testing.TB, file, pattern string) string {
	tb.Helper()
	return FindAll(tb, file, pattern)[0]
}

// FindAll is like [Find], for all matches. It ends the test if there is none, so that a change of format can't make a
// test pass.
func FindAll(tb testing.TB, file, pattern string) (groups []string) {
	tb.Helper()
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(Read(tb, file), -1) {
		groups = append(groups, match[1])
	}
	if len(groups) == 0 {
		tb.Fatalf("nothing in %s matches %s", file, pattern)
	}
	return groups
}

// ReplaceFile writes a file in one step, so that no reader sees a part of the text.
func ReplaceFile(tb testing.TB, path, text string) {
	tb.Helper()
	Must(tb, os.WriteFile(path+".new", []byte(text), 0o644))
	Must(tb, os.Rename(path+".new", path))
}
