package majority_test

import (
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestMain(m *testing.M) {
	testutil.ClearEnv()
	m.Run()
}
