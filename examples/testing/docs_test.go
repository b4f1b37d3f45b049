//go:build docs

package setting_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestDocsShowThisCode(t *testing.T) {
	read := func(name string) string {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}

	blocks := regexp.MustCompile("(?s)```go(.*?)```").FindAllStringSubmatch(read("../../docs/testing.md"), -1)
	if len(blocks) == 0 {
		t.Error("the guide has no code")
	}
	for _, block := range blocks {
		if !strings.Contains(read("setting_test.go"), block[1]) {
			t.Errorf("the guide has code that isn't tested:%s", block[1])
		}
	}
}
