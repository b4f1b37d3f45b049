package web_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// newSlowSite is a site that takes 30 seconds to notice a dead host.
func newSlowSite(t *testing.T, handler http.HandlerFunc) *site {
	t.Helper()
	return &site{T: t, Cluster: clustertest.Start(t, 3, clustertest.Options{
		Mesh: mesh.Config{DownAfter: 30 * time.Second},
		Setup: func(_ context.Context, n *clustertest.Node) {
			n.Serve(&http.Server{Handler: handler}, web.Options{Routes: rooms()})
		},
	})}
}

func (s *site) wantOK(url string) {
	s.Helper()
	response := s.open(http.MethodPost, url, nil)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		s.Errorf("got %s", response.Status)
	}
}

func TestSearchForAnOwnerFollowsDownAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlowSite(t, nothing)
		url := s.room(1)
		s.PowerOff(1)
		s.wantOK(url)
	})
}

func TestTimeLimitOfServeFollowsDownAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlowSite(t, func(w http.ResponseWriter, r *http.Request) {
			select {
			case <-time.After(35 * time.Second):
			case <-r.Context().Done():
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		})
		url := s.room(0)
		time.AfterFunc(time.Second, func() { s.Stop(0) })
		s.wantOK(url)
	})
}
