//go:build docs

package fromurl_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/fromurl"
)

// TestDocsLibclusterGuide parses every URL in the guide. A parameter that stands alone is added
// to the URL before it.
func TestDocsLibclusterGuide(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "10.96.0.1")
	t.Setenv("KUBERNETES_SERVICE_PORT", "443")
	guide := testutil.Read(t, "docs/libcluster.md")

	matches := regexp.MustCompile("`(?:([a-z_]+=[^` ]+)|([a-z=-]+://[^`]*))`").FindAllStringSubmatch(guide, -1)
	if len(matches) == 0 {
		t.Fatal("the guide has no URLs")
	}
	previous := ""
	for _, match := range matches {
		parameter, url := match[1], match[2]
		switch {
		case url != "":
			previous = url
		case strings.Contains(previous, "?"):
			url = previous + "&" + parameter
		default:
			url = previous + "?" + parameter
		}
		if _, err := fromurl.Topologies(url, parsers()); err != nil {
			t.Errorf("%s: %v", url, err)
		}
	}
}
