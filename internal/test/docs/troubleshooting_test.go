//go:build docs

package docs_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

const troubleshooting = "docs/troubleshooting.md"

func TestEachAlertHasOneSection(t *testing.T) {
	t.Parallel()
	alerts := matches(t, "metrics/alerts.yml", `- alert: (\w+)`)
	var sections []string
	for _, guide := range []string{troubleshooting, "layers/docs/alerts.md"} {
		sections = append(sections, matches(t, guide, `(?m)^#+ (Cluster\w+)$`)...)
		for _, name := range matches(t, guide, `\b(Cluster[A-Z]\w+)`) {
			if !slices.Contains(alerts, name) {
				t.Errorf("%s names the alert %s, which doesn't exist", guide, name)
			}
		}
	}
	if slices.Sort(sections); !slices.Equal(sections, alerts) {
		t.Errorf("the guides have sections for %q, want %q", sections, alerts)
	}
}

// Each row of the troubleshooting table starts with the beginning of a log message.
func TestTroubleshootingQuotesExistingMessages(t *testing.T) {
	t.Parallel()
	comment := regexp.MustCompile(`(?m)(^|\s)// .*`)
	irrelevant := regexp.MustCompile(`_test\.go$|^examples/|^internal/test(kit)?/`)
	var code strings.Builder
	for _, file := range goFiles(t) {
		if !irrelevant.MatchString(file) {
			code.WriteString(comment.ReplaceAllString(testutil.Read(t, file), ""))
		}
	}

	table := testutil.Find(t, troubleshooting, `(?s)\n\| Log message \|(.*?)\n\n`)
	quotes := regexp.MustCompile("(?:\n\\| |, or )`([^`]+)`").FindAllStringSubmatch(table, -1)
	if len(quotes) < 10 {
		t.Errorf("found only %d messages; has the table's form changed?", len(quotes))
	}
	for _, quote := range quotes {
		if !strings.Contains(code.String(), `"`+quote[1]) {
			t.Errorf("%s quotes %q, but no message begins like that", troubleshooting, quote[1])
		}
	}
}
