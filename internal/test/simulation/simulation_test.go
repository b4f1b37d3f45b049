package simulation_test

import (
	"flag"
	"os"
	"runtime/debug"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster/internal/test/long"
)

//nolint:gochecknoglobals // flags
var (
	firstSeed = flag.Uint64("seed", 0, "run only this seed, or begin with it if -seeds is set")
	seedCount = flag.Uint64("seeds", 0, "how many seeds to run")
)

func seeds() (first, count uint64) {
	switch {
	case *seedCount > 0:
		return max(*firstSeed, 1), *seedCount
	case *firstSeed > 0:
		return *firstSeed, 1
	case os.Getenv("CLUSTER_FULL") != "":
		return 1, 10_000
	case long.Enabled():
		return 1, 30
	default:
		return 1, 8
	}
}

func TestCluster(t *testing.T) { simulate(t, overMesh) }
func TestPool(t *testing.T)    { simulate(t, blockingFuncs, asyncFuncs) }

func simulate(t *testing.T, kinds ...kind) {
	t.Helper()
	defer debug.SetGCPercent(debug.SetGCPercent(800)) // the heap is small, and nearly all garbage

	first, count := seeds()
	for seed := first; seed < first+count; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			// synctest fails if a goroutine outlives its supervisor (rule 8).
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed, kinds)
				w.verbose = count == 1 && testing.Verbose()
				w.run()
			})
		})
	}
}
