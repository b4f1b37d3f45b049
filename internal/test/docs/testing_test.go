//go:build docs

package docs_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestTheTestingGuideFindsItsBug(t *testing.T) {
	t.Parallel()
	want := testutil.Find(t, "docs/testing.md", "The test fails with `(.*?)`")
	out, err := exec.CommandContext(t.Context(), "go", "test", "./testdata/setting").CombinedOutput()
	if err == nil || !strings.Contains(string(out), want) || strings.Count(string(out), "want blue") != 1 {
		t.Errorf("got %v and the following, want only the failure %q:\n%s", err, want, out)
	}
}
