package status_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestNameAndMetadata(t *testing.T) {
	c := clustertest.Start(t, 4, clustertest.Options{
		Mesh: mesh.Config{Cluster: "shop-prod", Meta: map[string]string{"version": "1.4.2", "zone": "eu-1"}},
	})
	for i, meta := range []map[string]string{{"version": "<b>1.5.0</b>"}, {"users": strings.Repeat("ann,", 2000)}} {
		if err := c.Node(i + 2).Mesh().SetMeta(meta); err != nil {
			t.Fatal(err)
		}
	}
	server := httptest.NewServer(statushttp.Handler(c.Node(0).Supervisor))
	t.Cleanup(server.Close)

	browser := launch(t)
	for _, width := range []int64{1280, 375} {
		p := open(t, browser, server.URL+"/", screen{"light", width})
		for _, want := range []string{"Cluster shop-prod,", "10.0.0.2:4370\nversion=1.4.2, zone=eu-1", "version=<b>1.5.0</b>", "ann,an…"} {
			p.await(want, fmt.Sprintf("document.body.innerText.includes(%q)", want))
		}
		p.check(fmt.Sprintf("metadata-%d", width))

		// A supervisor takes long to conclude that it is alone, so the page is given that status.
		text := evaluate[string](p, `topology({...status.topologies[0], alone: "check /etc/hosts"}).textContent`)
		if !strings.Contains(text, "check /etc/hosts") {
			t.Errorf("the page doesn't say why a node is alone: %s", text)
		}
	}
}

// A browser's fetch refuses a URL with a password, and a relative URL inherits the password of its page.
func TestPasswordInTheURL(t *testing.T) {
	status := statushttp.Handler(clustertest.Start(t, 3, clustertest.Options{}).Node(0).Supervisor)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "example" {
			w.Header().Set("WWW-Authenticate", `Basic realm="admin"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		status.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)

	url := strings.Replace(server.URL, "//", "//admin:example@", 1) + "/debug/cluster/"
	p := open(t, launch(t), url, screen{"light", 1000})
	p.await("the status", "document.querySelector('header').innerText.includes('connected to both peers')")
	p.check("password")
}
