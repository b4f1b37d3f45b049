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

// hashCommit is the last commit that placed singletons by a hash alone, and had no package tasks.
const hashCommit = "ccdb7e34ea7a087d42f8a70b31558029b5a8568f"

// BenchmarkPlacement compares what idle singletons and tasks cost today with what singletons cost at hashCommit. A ratio
// is today's figure over that commit's. Each cluster runs in a process of its own, in virtual time and without TLS, so
// the CPU time is that of the elections and the announcements, on all nodes together.
func BenchmarkPlacement(b *testing.B) {
	today := testutil.Build(b, ".", "./testdata/placement")
	before := testutil.BuildBeforeLayers(b, hashCommit, ".", "testdata/placement/main.go")
	nodes, many := 30, 100_000
	if testing.Short() {
		nodes, many = 3, 1000
	}

	for _, rollout := range []string{"surge", "in-place"} {
		b.Run("singletons/"+rollout, func(b *testing.B) {
			args := []string{"-nodes", fmt.Sprint(nodes), "-rollout", rollout}
			compare(b, placementRun{today, args}, placementRun{before, args})
		})
	}
	b.Run("5000-tasks-and-1000-singletons", func(b *testing.B) {
		ratios := compare(b, placementRun{today, []string{"-kind", "tasks", "-count", "5000"}}, placementRun{before, nil})
		if ratios["B/each"] > 0.25 {
			b.Errorf("a task takes %.2f of a singleton's memory; want at most 0.25", ratios["B/each"])
		}
	})
	b.Run("many-tasks", func(b *testing.B) {
		run := placementRun{today, []string{"-kind", "tasks", "-count", fmt.Sprint(many), "-rollout", "surge"}}
		sums := map[string]float64{}
		for b.Loop() {
			run.addTo(b, sums)
		}
		b.ReportMetric(0, "ns/op")
		for unit, sum := range sums {
			b.ReportMetric(sum/float64(b.N), unit)
		}
	})
}

type placementRun struct {
	program string
	args    []string
}

// addTo runs the program once, and adds its figures to sums.
func (r placementRun) addTo(b *testing.B, sums map[string]float64) {
	b.Helper()
	out, err := exec.CommandContext(b.Context(), r.program, r.args...).CombinedOutput()
	var figures map[string]float64
	if err != nil || json.NewDecoder(bytes.NewReader(out)).Decode(&figures) != nil {
		b.Fatalf("%v: %v\n%s", r.args, err, out)
	}
	for unit, figure := range figures {
		sums[unit] += figure
	}
}

// compare runs the two programs in turn, and reports today's figures and the ratios.
func compare(b *testing.B, today, before placementRun) (ratios map[string]float64) {
	b.Helper()
	ours, theirs := map[string]float64{}, map[string]float64{}
	for b.Loop() {
		before.addTo(b, theirs)
		today.addTo(b, ours)
	}

	b.ReportMetric(0, "ns/op")
	ratios = map[string]float64{}
	for unit, sum := range ours {
		ratios[unit] = sum / theirs[unit]
		b.ReportMetric(sum/float64(b.N), unit)
		b.ReportMetric(ratios[unit], unit+"-ratio")
	}
	return ratios
}
