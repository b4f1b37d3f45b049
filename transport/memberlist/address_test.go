package memberlist_test

import (
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/transport/memberlist"
)

func TestALostAddressIsLogged(t *testing.T) {
	address := os.Getenv("REMOVE_FROM_ETH0")
	if address == "" {
		t.Skip("`.ci/run memberlist` runs this test in a network namespace of its own")
	}

	var log testutil.Buffer
	m, err := memberlist.Listen(memberlist.Config{Secrets: []string{secret}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	testutil.Must(t, err)
	defer m.Close()
	time.Sleep(time.Second) // until the node has seen that the address is the host's own

	testutil.Must(t, exec.CommandContext(t.Context(), "ip", "address", "delete", address, "dev", "eth0").Run())
	testutil.Await(t, time.Minute, "a warning", func() bool { return strings.Contains(log.String(), "restart this node") })
}
