//go:build docs

package docs_test

import (
	"io/fs"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestLinesOfTestsAreNarrow(t *testing.T) {
	t.Parallel()
	const limit = 140 // columns, of which a tab takes four
	for _, file := range goFiles(t) {
		if !strings.HasSuffix(file, "_test.go") && !strings.HasPrefix(file, "internal/test/") {
			continue
		}

		code, err := fs.ReadFile(repository(), file)
		must(t, err)
		for i, line := range strings.Split(strings.ReplaceAll(string(code), "\t", "    "), "\n") {
			if width := utf8.RuneCountInString(line); width > limit {
				t.Errorf("%s:%d is %d columns wide; want at most %d", file, i+1, width, limit)
			}
		}
	}
}
