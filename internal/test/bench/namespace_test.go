//go:build linux

package bench

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"
)

// inNamespace runs the benchmark that the flags select in a new network namespace, after a script. It reports one of
// that benchmark's metrics.
func inNamespace(b *testing.B, setup, metric string, flags ...string) {
	b.Helper()
	script := setup + "\n" + `exec "$@"`
	args := []string{"--map-root-user", "--net", "sh", "-ec", script, "sh", os.Args[0], "-test.run=^$", "-test.benchtime=1x"}
	for b.Loop() {
		out, err := exec.CommandContext(b.Context(), "unshare", append(args, flags...)...).CombinedOutput()

		found := regexp.MustCompile(`([\d.]+) ` + metric).FindSubmatch(out)
		if err != nil || found == nil {
			b.Fatalf("this benchmark needs unshare, ip, tc and nft: %v\n%s", err, out)
		}
		value, _ := strconv.ParseFloat(string(found[1]), 64)
		b.ReportMetric(value, metric)
	}
	b.ReportMetric(0, "ns/op")
}
