package kubernetes

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
)

// twoPages fills the first page, so that the slice with 10.0.0.2 is on the second.
func twoPages(a *apiServer) dialed {
	a.set(slice("a", of("first", "10.0.0.3", conditions{})))
	for i := range 500 {
		a.set(slice(fmt.Sprint("empty-", i)))
	}
	return a.strategy()
}

func TestPagedList(t *testing.T) {
	for _, cached := range []bool{false, true} {
		run(t, func(a *apiServer) cluster.Strategy {
			s := twoPages(a)
			s.UseCachedResources = cached
			return s
		}, func(r *running, a *apiServer) {
			r.expect("at the start", "[10.0.0.3:4370 10.0.0.2:4370]")
			if got := a.listed(); got != 2 {
				r.Errorf("%d pages were requested, want 2", got)
			}

			time.Sleep(time.Second)
			a.set(sliceOf("10.0.0.4:1"))
			r.expect("at a change", "[10.0.0.3:4370 10.0.0.4:4370]")
		})
	}
}

func TestFailedPageIsAFailure(t *testing.T) {
	for name, secondPage := range map[string]func(*apiServer, http.ResponseWriter, *http.Request){
		"the token has expired": func(_ *apiServer, w http.ResponseWriter, r *http.Request) { refuse(http.StatusGone)(w, r) },
		"the token is ignored": func(a *apiServer, w http.ResponseWriter, r *http.Request) {
			r.URL.RawQuery = "limit=500"
			a.list(w, r)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(a *apiServer) cluster.Strategy {
				a.broken = func(w http.ResponseWriter, r *http.Request) {
					if r.URL.Query().Has("continue") {
						secondPage(a, w, r)
					} else {
						a.list(w, r)
					}
				}
				return twoPages(a)
			}, func(r *running, a *apiServer) {
				r.expect("without the second page", "[10.0.0.3:4370] err: kubernetes: list ")

				a.change(func() { a.broken = nil })
				time.Sleep(time.Second)
				r.expect("with it", "[10.0.0.3:4370 10.0.0.2:4370]")
			})
		})
	}
}
