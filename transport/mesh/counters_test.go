package mesh_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/web"
)

func TestCountersAppearInTheJSON(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 2, clustertest.Options{})
		w := &world{T: t, a: withControl(c.Node(0).Mesh()), b: withControl(c.Node(1).Mesh())}
		w.send(w.a, w.b, 2, 8)
		w.send(w.b, w.a, 3, 8)
		synctest.Wait()

		answer := httptest.NewRecorder()
		web.Handler(c.Node(0).Supervisor).ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/status.json", nil))
		var got struct{ Traffic map[string]int }
		w.must(json.Unmarshal(answer.Body.Bytes(), &got))
		w.want("traffic", got.Traffic, "map[dropped:0 gaps:0 lag_ns:0 received:3 requests_received:0 requests_sent:0 "+
			"sent:2 subscriptions:0 unhandled:3 unsent:0 waits:0]")
	})
}
