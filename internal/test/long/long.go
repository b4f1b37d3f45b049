// Package long keeps a plain "go test ./..." quick. The tests that need much CPU time run only if CLUSTER_LONG is
// set, as it is by .ci/run.
package long

import (
	"os"
	"testing"
)

// Enabled reports whether the long tests run.
func Enabled() bool { return os.Getenv("CLUSTER_LONG") != "" || os.Getenv("CLUSTER_FULL") != "" }

// Test skips a test unless the long tests run.
func Test(t *testing.T) {
	t.Helper()
	if !Enabled() {
		t.Skip("this test is long; set CLUSTER_LONG=1 to run it")
	}
}
