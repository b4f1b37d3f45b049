//go:build docs

// Package docs_test compares the documents with the code. .ci/lint runs it.
package docs_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func repository() fs.FS { return os.DirFS("../../..") }

// matches returns the first group of each match in a file, sorted and without duplicates.
// It fails if nothing matches, so that a change of format can't make a test pass.
func matches(t *testing.T, file, pattern string) []string {
	t.Helper()
	b, err := fs.ReadFile(repository(), file)
	must(t, err)
	var all []string
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(b), -1) {
		all = append(all, m[1])
	}
	if len(all) == 0 {
		t.Fatalf("nothing in %s matches %s", file, pattern)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Each fragment of the README is copied from an example. internal/test/e2e runs the program.
func TestReadmeCode(t *testing.T) {
	t.Parallel()
	unindent := func(code string) string { return regexp.MustCompile(`(?m)^\t+`).ReplaceAllString(code, "") }
	examples := unindent(matches(t, "example_test.go", `(?s)(.+)`)[0])
	for _, code := range matches(t, "README.md", "(?s)```go\n(.*?)```") {
		if !strings.HasPrefix(code, "package ") && !strings.Contains(examples, unindent(code)) {
			t.Errorf("example_test.go doesn't have:\n%s", code)
		}
	}
}

func TestReadmeIsShort(t *testing.T) {
	t.Parallel()
	if n := len(strings.Fields(matches(t, "README.md", `(?s)(.+)`)[0])); n > 1400 {
		t.Errorf("the README has %d words, want at most 1400", n)
	}
	if n := strings.Count(matches(t, "README.md", "(?s)```go\npackage main.*?(func main.*?)```")[0], "\n"); n > 35 {
		t.Errorf("its program has %d lines after the imports, want at most 35", n)
	}
}

func TestDocumentedPathsExist(t *testing.T) {
	t.Parallel()
	for _, doc := range []string{"README.md", "DESIGN.md", ".github/CONTRIBUTING.md"} {
		for _, path := range matches(t, doc, `((?:\.ci|\.github|examples|internal|strategy|transport)/[\w./-]*\w|LICENSE|[A-Z]+\.md)`) {
			if _, err := fs.Stat(repository(), path); err != nil {
				t.Errorf("%s: %v", doc, err)
			}
		}
	}
}

func TestDesignNamesExistingTests(t *testing.T) {
	t.Parallel()
	var code strings.Builder
	for _, dir := range []string{"internal/test", "transport", "web"} {
		must(t, fs.WalkDir(repository(), dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, "_test.go") {
				return err
			}
			b, err := fs.ReadFile(repository(), path)
			code.Write(b)
			return err
		}))
	}

	// A name such as TestRule01 stands for a group of tests.
	for _, name := range matches(t, "DESIGN.md", "`(Test\\w+)`") {
		if !regexp.MustCompile(`\nfunc ` + name + `[(_]`).MatchString(code.String()) {
			t.Errorf("DESIGN.md names %s, which doesn't exist", name)
		}
	}
}

// TestDocumentedTables compares the tables of the documents with the code.
func TestDocumentedTables(t *testing.T) {
	t.Parallel()
	var strategies, rules []string
	dirs, _ := fs.Glob(repository(), "strategy/*")
	for _, dir := range dirs {
		if name := filepath.Base(dir); name != "strategytest" && name != "fromurl" && filepath.Ext(name) == "" {
			strategies = append(strategies, name)
		}
	}
	files, _ := fs.Glob(repository(), "*_test.go")
	for _, file := range files {
		rules = append(rules, matches(t, file, `(?m)^func (TestRule\d+)_\w+\(t \*testing\.T\)`)...)
	}
	slices.Sort(rules)
	for _, tt := range []struct {
		file, pattern string
		want          []string
	}{
		{"README.md", "(?m)^\\| `([a-z]+)` \\|", strategies},
		{"README.md", "(?m)^\\| `(CLUSTER_\\w+)` \\|", []string{"CLUSTER_ADVERTISE", "CLUSTER_BIND", "CLUSTER_NAME", "CLUSTER_NODE_NAME", "CLUSTER_SECRET", "CLUSTER_TOPOLOGY"}},
		{"DESIGN.md", "(?m)^\\| `(TestRule\\d+)` \\| \\S", slices.Compact(rules)},
	} {
		if got := matches(t, tt.file, tt.pattern); !slices.Equal(got, tt.want) {
			t.Errorf("%s lists %q, want %q", tt.file, got, tt.want)
		}
	}
}
