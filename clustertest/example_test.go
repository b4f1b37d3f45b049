package clustertest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
)

// This is the example in the package's comment. It is a test, because an Example function has no testing.T.
func TestPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 3, clustertest.Options{})

		c.Partition([]int{0}, []int{1, 2})
		time.Sleep(time.Minute) // takes no real time
		if links := c.Node(0).Status().Links; len(links) > 0 {
			t.Errorf("still linked with %v", links)
		}

		c.Heal()
		c.WaitConverged()
	})
}
