package statushttp_test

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
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestOnlyLastingFailuresStayOnThePage(t *testing.T) {
	for _, hosts := range [][]string{{"10.0.0.1", "10.0.0.2"}, {"web1", "web2"}} {
		synctest.Test(t, func(t *testing.T) {
			network := clustertest.NewNetwork(t)
			network.SetName("web1", "10.0.0.1")
			network.SetName("web2", "10.0.0.2")
			startAt := func(ip string) (*cluster.Supervisor, http.Handler) {
				sup, err := cluster.New([]cluster.Topology{{Name: "web", Strategy: static.Strategy{Hosts: hosts}}},
					cluster.WithMesh(network.Host(ip, mesh.Config{})), cluster.WithLogger(slog.New(slog.DiscardHandler)))
				testutil.Must(t, err)
				t.Cleanup(sup.Stop)
				page := statushttp.Handler(sup)
				testutil.Must(t, sup.Start())
				time.Sleep(5 * time.Second)
				return sup, page
			}

			_, page := startAt("10.0.0.1")
			wantFailures := func(when string, want int) {
				t.Helper()
				if got := strings.Count(get(page, "/status.json").Body.String(), string(cluster.ConnectFailed)); got != want {
					t.Errorf("%s: %s, the page has %d failed dials; want %d", hosts, when, got, want)
				}
			}
			wantFailures("before the peer starts", 1)

			peer, _ := startAt("10.0.0.2")
			wantFailures("after the start", 0)

			peer.Stop()
			time.Sleep(10 * time.Second)
			startAt("10.0.0.2")
			wantFailures("after a deploy", 0)

			network.Cut("10.0.0.1", "10.0.0.2")
			time.Sleep(3 * time.Minute)
			network.Heal()
			time.Sleep(3 * time.Minute)
			if got := get(page, "/status.json").Body.String(); !strings.Contains(got, string(cluster.ConnectFailed)) {
				t.Errorf("%s: after an outage, the page has no failed dial: %s", hosts, got)
			}
		})
	}
}
