//go:build linux

package cuts_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

// Six nodes run in three places, which they learn from their kernel's boot ID or from LIBCLUSTER_ZONE.
func TestAPlaceIsLostWithBothOfItsNodes(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ isZone, dies, onlyInFull bool }{
		"a machine dies":       {dies: true},
		"a machine is cut off": {onlyInFull: true},
		"a zone dies":          {isZone: true, dies: true, onlyInFull: true},
	} {
		t.Run(name, func(t *testing.T) {
			if tt.onlyInFull {
				testutil.SkipUnlessFull(t)
			}
			t.Parallel()
			w := testnode.NewWorld(t, 6, testnode.Config{Job: true, Counters: 18})
			for i := range w.Hosts {
				if tt.isZone {
					w.StartWith(i, onMachine(t, w.Config, i), fmt.Sprint("LIBCLUSTER_ZONE=zone-", i/2))
				} else {
					w.StartWith(i, onMachine(t, w.Config, i/2))
				}
			}
			defer (&world{nodes: w.Nodes}).kill()
			testnode.AwaitWorking(t, patience, w.Nodes)
			time.Sleep(20 * time.Second) // until each node has a vote and its planned buddy

			w.Isolate(w.Hosts[:2]...)
			began := time.Now()
			if tt.dies {
				w.Nodes[0].Kill()
				w.Nodes[1].Kill()
			}
			testnode.AwaitWorking(t, patience, w.Nodes[2:]) // without places, that takes five minutes
			t.Log("working again after", time.Since(began).Round(100*time.Millisecond))

			if !tt.dies {
				w.Heal(w.Hosts...)
				testnode.AwaitWorking(t, patience, w.Nodes)
			}
			testnode.WantNoLostWrite(t, w.Nodes)
		})
	}
}

// onMachine gives a node the boot ID of the nth machine.
func onMachine(t *testing.T, cfg testnode.Config, n int) testnode.Config {
	t.Helper()
	id := filepath.Join(t.TempDir(), "boot_id")
	testutil.Must(t, os.WriteFile(id, fmt.Appendf(nil, "00000000-0000-4000-8000-%012d\n", n), 0o600))
	cfg.Mounts = map[string]string{"/proc/sys/kernel/random/boot_id": id}
	return cfg
}
