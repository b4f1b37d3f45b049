package kubernetes

import (
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestPrintingShowsNoPassword(t *testing.T) {
	testutil.WantHidden(t, "hunter2", &Strategy{APIServer: "https://me:hunter2@example.com/"})
}
