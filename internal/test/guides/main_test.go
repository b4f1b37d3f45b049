package guides_test

import (
	"testing"

	"github.com/libcluster-go/cluster/internal/test/testenv"
)

func TestMain(m *testing.M) {
	testenv.Clear()
	m.Run()
}
