//go:build docs

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const output = `
BenchmarkA/system=mesh-2 1 4321000 msgs/s 10 ns/op
BenchmarkA/system=other-2 1 1000000 msgs/s 5 ns/op
BenchmarkA/system=other-2 1 1000000 msgs/s 5 ns/op
BenchmarkA/system=mesh-2 1 2000000 msgs/s 20 ns/op
BenchmarkA/system=mesh-2 1 9000000 msgs/s 50 ns/op
BenchmarkA/system=other-2 1 1000000 msgs/s 5 ns/op
`

func TestTableAndPlot(t *testing.T) {
	results, err := summarize([]row{
		{title: "rate", benchmark: "A", metric: rate, unit: "/s", other: "other"},
		{title: "time", benchmark: "A", metric: "ns/op", unit: " ns", other: "other"},
		{title: "alone", benchmark: "A", metric: "ns/op", unit: " ns"},
	}, []byte(output))
	if err != nil {
		t.Fatal(err)
	}

	readme, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "README.md")
	if err := os.WriteFile(path, readme, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := replaceTable(path, table(results, 3)); err != nil {
		t.Fatal(err)
	}
	wantInFile(t, path, "# Performance", "## Repeat it",
		"| rate | 4,320,000/s | other: 1,000,000/s | **4.32** (2.00 to 9.00) |",
		"| time | 20.0 ns | other: 5.00 ns | **0.25** (0.10 to 0.50) |",
		"| alone | 20.0 ns |  |  |")

	path = filepath.Join(t.TempDir(), "plot.svg")
	if err := savePlot(path, results); err != nil {
		t.Fatal(err)
	}
	wantInFile(t, path, "rate (other)", "4.32×", "0.25×", "sans-serif")
}

func TestMissingMetricIsAnError(t *testing.T) {
	if _, err := summarize([]row{{title: "size", benchmark: "A", metric: "B/op", unit: " B", other: "other"}}, []byte(output)); err == nil {
		t.Error("got a result for a metric that wasn't reported")
	}
}

func wantInFile(t *testing.T, path string, texts ...string) {
	t.Helper()

	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range texts {
		if !strings.Contains(string(content), text) {
			t.Errorf("%q is missing from:\n%s", text, content)
		}
	}
}
