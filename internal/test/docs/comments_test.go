//go:build docs

package docs_test

import (
	"io/fs"
	"path"
	"slices"
	"strings"
	"testing"
)

func TestTheMeshsOverviewNamesEachFile(t *testing.T) {
	t.Parallel()
	files, err := fs.Glob(repository(), "internal/tcpmesh/*.go")
	must(t, err)
	var want []string
	for _, file := range files {
		if !strings.HasSuffix(file, "_test.go") {
			want = append(want, path.Base(file))
		}
	}

	if got := matches(t, "internal/tcpmesh/doc.go", `(?m)^//\t(\w+\.go) `); !slices.Equal(got, want) {
		t.Errorf("internal/tcpmesh/doc.go lists\n%s, but the package has\n%s", got, want)
	}
}
