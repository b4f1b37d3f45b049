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
	var messages strings.Builder
	for _, file := range goFiles(t) {
		logs := strings.HasPrefix(file, "layers/") || strings.HasPrefix(file, "transport/mesh/")
		if logs && !strings.HasSuffix(file, "_test.go") {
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
