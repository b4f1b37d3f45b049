//go:build docs

package main

import (
	"os"
	"regexp"
	"testing"
)

func TestDocsURLs(t *testing.T) {
	guide, err := os.ReadFile("../../docs/deploying.md")
	urls := regexp.MustCompile("(dns|static)://[^\\s\"`]+").FindAllString(string(guide), -1)
	if len(urls) == 0 {
		t.Fatal("the guide has no URLs:", err)
	}
	for _, url := range urls {
		if _, err := parseSources(url, t.Output()); err != nil {
			t.Error(err)
		}
	}
}
