package web_test

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/web"
)

func TestMoved(t *testing.T) {
	drain := func(i int) func(*site) { return func(s *site) { s.Node(i).Drain(s.Context()) } }
	for name, tt := range map[string]struct {
		routed bool // from node 0 to node 1; otherwise the request stays on node 0
		event  func(*site)
		moves  bool
	}{
		"this node drains":          {false, drain(0), true},
		"this node stops":           {false, func(s *site) { s.stop(0) }, true},
		"another node drains":       {false, drain(1), false},
		"not ready, without a key":  {false, func(s *site) { s.Node(0).SetReady(false) }, false},
		"the owner drains":          {true, drain(1), true},
		"the entry drains":          {true, drain(0), true},
		"a third node drains":       {true, drain(2), false},
		"the key has another owner": {true, func(s *site) { s.Node(1).SetReady(false) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, func(w http.ResponseWriter, r *http.Request) {
					http.NewResponseController(w).Flush()
					select {
					case <-web.Moved(r.Context()):
						fmt.Fprint(w, "moved")
					case <-time.After(10 * time.Second):
					}
				})
				url := "http://example.com/"
				if tt.routed {
					url = s.room(1)
				}
				result := s.getLater(url)
				tt.event(s)
				if got := <-result; got.code != 200 || (got.body == "moved") != tt.moves {
					t.Errorf("got %+v; want it moved: %t", got, tt.moves)
				}
			})
		})
	}
}
