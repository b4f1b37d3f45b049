// Package seeds runs a random test once for each seed. It defines the flags -seed and -seeds.
package seeds

import (
	"flag"
	"runtime/debug"
	"strconv"
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

//nolint:gochecknoglobals // flags
var (
	first = flag.Uint64("seed", 0, "run only this seed, or begin with it if -seeds is set")
	count = flag.Int("seeds", 0, "how many seeds to run")
)

// Single reports whether the flags select one seed, as they do when somebody looks into a failure.
func Single() bool { return *count == 1 || *count == 0 && *first > 0 }

// Choose returns the seeds that the flags select. Without flags, their number depends on [testutil.Long] and
// [testutil.Full].
func Choose(usually, inLong, inFull int) (all []uint64) {
	n := usually
	switch {
	case *count > 0 || *first > 0:
		n = max(*count, 1)
	case testutil.Long():
		n = testutil.Scale(inLong, inFull)
	}

	for i := range uint64(n) {
		all = append(all, max(*first, 1)+i)
	}
	return all
}

// Run runs a subtest for each seed.
func Run(t *testing.T, all []uint64, test func(t *testing.T, seed uint64)) {
	t.Helper()
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // the heap is small, and nearly all garbage
	for _, seed := range all {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) { test(t, seed) })
	}
}
