//go:build linux

package bench

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os/exec"
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// BenchmarkPlacement measures what idle singletons and tasks cost. Each cluster runs in a process of its own, in virtual
// time and without TLS, so the CPU time is that of the elections and the announcements, on all nodes together.
func BenchmarkPlacement(b *testing.B) {
	program := testutil.Build(b, ".", "./testdata/placement")
	nodes, many := 30, 100_000
	if testing.Short() {
		nodes, many = 3, 1000
	}

	for _, rollout := range []string{"surge", "in-place"} {
		b.Run("singletons/"+rollout, func(b *testing.B) {
			reportPlacement(b, program, "-nodes", fmt.Sprint(nodes), "-rollout", rollout)
		})
	}
	b.Run("5000-tasks-and-1000-singletons", func(b *testing.B) {
		singleton := runPlacement(b, program)["B/each"]
		ratio := reportPlacement(b, program, "-kind", "tasks", "-count", "5000")["B/each"] / singleton
		if b.ReportMetric(ratio, "task/singleton"); ratio > 0.25 {
			b.Errorf("a task takes %.2f of a singleton's memory; want at most 0.25", ratio)
		}
	})
	b.Run("many-tasks", func(b *testing.B) {
		reportPlacement(b, program, "-kind", "tasks", "-count", fmt.Sprint(many), "-rollout", "surge")
	})
}

func runPlacement(b *testing.B, program string, args ...string) (figures map[string]float64) {
	b.Helper()
	out, err := exec.CommandContext(b.Context(), program, args...).CombinedOutput()
	if err != nil || json.NewDecoder(bytes.NewReader(out)).Decode(&figures) != nil {
		b.Fatalf("%v: %v\n%s", args, err, out)
	}
	return figures
}

// reportPlacement runs the program in the benchmark's loop, and reports the means of its figures.
func reportPlacement(b *testing.B, program string, args ...string) (means map[string]float64) {
	b.Helper()
	means = map[string]float64{}
	for b.Loop() {
		for unit, figure := range runPlacement(b, program, args...) {
			means[unit] += figure
		}
	}

	b.ReportMetric(0, "ns/op")
	for unit := range means {
		means[unit] /= float64(b.N)
		b.ReportMetric(means[unit], unit)
	}
	return means
}
