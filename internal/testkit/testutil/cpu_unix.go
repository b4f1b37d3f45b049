//go:build unix

package testutil

import (
	"runtime"
	"syscall"
	"testing"
	"time"
)

// CompareCPU runs a benchmark of f. It reports the CPU time of one call, and its ratio to that of a reference. The two
// take turns, so the machine's load affects both alike. Each pays for collecting its own garbage.
func CompareCPU(b *testing.B, f, reference func()) {
	b.Helper()
	const turn = 20
	var took [2]time.Duration
	for b.Loop() {
		for i, call := range []func(){f, reference} {
			runtime.GC()
			began := CPUTime()
			for range turn {
				call()
			}
			took[i] += CPUTime() - began
		}
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(took[0].Seconds()*1e6/float64(turn*b.N), "cpu-µs/call")
	b.ReportMetric(float64(took[0])/float64(took[1]), "ratio")
}

// CPUTime returns the CPU time that the process has used.
func CPUTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for invalid arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
