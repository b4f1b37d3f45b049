// This test follows layers/docs/alerts.md.

package layers_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster/clustertest"
)

func TestFindAKeysOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 3, clustertest.Options{})
		owner := ownerOf(t, c, "ann")
		admin, sup := http.NewServeMux(), c.Node((owner+1)%3).Supervisor
		admin.HandleFunc("GET /owner", func(w http.ResponseWriter, r *http.Request) {
			owner, err := sup.Owner(r.FormValue("key"))
			if err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
			fmt.Fprintln(w, owner.Node)
		})

		response := httptest.NewRecorder()
		admin.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/owner?key=ann", nil))
		if got, want := response.Body.String(), fmt.Sprintln(c.Node(owner).Mesh().Self()); got != want {
			t.Errorf("got %q; want %q", got, want)
		}
	})
}
