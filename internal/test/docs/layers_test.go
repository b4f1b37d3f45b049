//go:build docs

package docs_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// In the layers' guide to alerts, a phrase in backticks is something to search the log for.
func TestLayersQuoteExistingLogLines(t *testing.T) {
	t.Parallel()
	literal := regexp.MustCompile(`"[^"\n]*"`)
	logs := regexp.MustCompile(`^(layers|transport/mesh)/|^internal/majority/lease`)
	var messages strings.Builder
	for _, file := range goFiles(t) {
		if logs.MatchString(file) && !strings.HasSuffix(file, "_test.go") {
			messages.WriteString(strings.Join(literal.FindAllString(testutil.Read(t, file), -1), "\n"))
		}
	}

	const guide = "layers/docs/alerts.md"
	for _, quote := range matches(t, guide, "`+([^`]+)`+") {
		isPhrase := strings.Contains(quote, " ") && !strings.HasPrefix(quote, "go\n") && quote != "cluster doctor"
		if isPhrase && !strings.Contains(messages.String(), quote) {
			t.Errorf("%s quotes %q, but no log line contains that", guide, quote)
		}
	}
}

// A reader who uses only the core shouldn't have to tell its failures from those of the layers.
func TestCoreGuidesDoNotExplainTheLayers(t *testing.T) {
	t.Parallel()
	term := regexp.MustCompile(`(?i)\b(singletons?|tasks?|keyed|(with)?leases?)\b`)
	for _, guide := range []string{"docs/failures.md", "docs/limits.md"} {
		if found := term.FindAllString(testutil.Read(t, guide), -1); found != nil {
			t.Errorf("%s says %q; move that to a guide of the layers", guide, found)
		}
	}
}
