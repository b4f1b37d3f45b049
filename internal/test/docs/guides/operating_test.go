// This is the code of docs/operating.md and docs/troubleshooting.md. remedies_test.go follows their advice, and package
// metrics has one more snippet.

package guides_test

import (
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/static"
)

func TestOnlyTheProbeIsPublic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sup := clustertest.Start(t, 1, clustertest.Options{}).Node(0).Supervisor
		admin, public := http.NewServeMux(), http.NewServeMux()
		admin.Handle("/debug/cluster/", statushttp.Handler(sup)) // github.com/libcluster-go/cluster/status/statushttp
		public.Handle("/readyz", statushttp.ReadinessHandler(sup))

		for _, path := range []string{"/debug/cluster/", "/debug/cluster/status.json"} {
			private, open := statusOf(admin, path), statusOf(public, path)
			if private != http.StatusOK || open != http.StatusNotFound {
				t.Errorf("%s: got %d on the admin port and %d on the public one, want 200 and 404", path, private, open)
			}
		}
		if code := statusOf(public, "/readyz"); code != http.StatusOK {
			t.Errorf("the probe got %d, want 200", code)
		}
	})
}

func TestEveryLogLineHasTheAttribute(t *testing.T) {
	onLoopback(t)
	var log testutil.Buffer
	slog := slog.New(slog.NewTextHandler(&log, nil))
	option := cluster.WithLogger(slog.With("component", "cluster"))
	sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: static.Strategy{}}}, option)
	testutil.Must(t, err)
	testutil.Must(t, sup.WaitReady(t.Context()))
	sup.Stop()

	if text := log.String(); text == "" || strings.Count(text, "component=cluster") != strings.Count(text, "\n") {
		t.Errorf("want the attribute on every line:\n%s", text)
	}
}

// A load balancer that asked for the majority would have no node left.
func TestOnlyMonitorsAskForTheMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 2, clustertest.Options{})
		time.Sleep(time.Minute)
		c.PowerOff(0)
		time.Sleep(time.Minute)

		probe := statushttp.ReadinessHandler(c.Node(1).Supervisor)
		plain, monitor := statusOf(probe, "/readyz"), statusOf(probe, "/readyz?majority")
		if plain != http.StatusOK || monitor != http.StatusServiceUnavailable {
			t.Errorf("the survivor responds with %d, and with %d to a monitor; want 200 and 503", plain, monitor)
		}
	})
}
