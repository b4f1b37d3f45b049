//go:build docs

package main

import (
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestDocsURLs(t *testing.T) {
	for _, url := range testutil.FindAll(t, "docs/deploying.md", "((?:dns|static)://[^\\s\"`]+)") {
		if _, err := parseSources(url, t.Output()); err != nil {
			t.Error(err)
		}
	}
}
