//go:build docs

package fromurl_test

import (
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/fromurl"
)

func TestDocsURLsOfTheGuides(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "10.96.0.1")
	t.Setenv("KUBERNETES_SERVICE_PORT", "443")
	t.Setenv("POD_NAMESPACE", "prod")

	for _, guide := range []string{"docs/discovery.md", "docs/operating.md"} {
		for _, url := range testutil.FindAll(t, guide, "((?:local|dns|kubernetes)://[^\\s'`]*)") {
			if _, err := fromurl.Topologies(url, parsers()); err != nil {
				t.Errorf("%s: %s: %v", guide, url, err)
			}
		}
	}
}
