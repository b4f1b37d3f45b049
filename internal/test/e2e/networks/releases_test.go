//go:build linux

package networks_test

import (
	"io"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

// These nodes have the default settings.
func TestAReleaseWithAMistakeInDiscoveryStalls(t *testing.T) {
	t.Parallel()
	const dns, k8s = "?servers=127.0.0.1", "?apiserver=http://" + apiAddr
	for name, tt := range map[string]struct {
		good, bad string
		denied    bool
		cause     string
	}{
		"a misspelled DNS name": {good: "dns://web.prod.test." + dns, bad: "dns://wbe.prod.test." + dns, cause: "lists nobody"},
		"the HTTP port": {
			good: "dns://web.prod.test." + dns, bad: "dns://web.prod.test.:8080" + dns, cause: ":8080 … another protocol",
		},
		"another Service":      {good: "kubernetes://prod/web" + k8s, bad: "kubernetes://prod/db" + k8s, cause: "only other addresses"},
		"a misspelled Service": {good: "kubernetes://prod/web" + k8s, bad: "kubernetes://prod/wbe" + k8s, cause: "check both names"},
		"no permission to watch": {
			good: "kubernetes://prod/web" + k8s, bad: "kubernetes://prod/web" + k8s, denied: true, cause: "its Role needs",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			all := hosts.New(t, 4).Hosts
			old, bad, fixed := all[:2], all[2], all[3]
			file, listed := filepath.Join(t.TempDir(), "web"), ""
			deploy := func(h *hosts.Host, url string) *testnode.Node {
				listed += " " + h.IPv4.String()
				testutil.ReplaceFile(t, file, listed)
				startServer(t, h, zone{File: file})
				startServer(t, h, api{WebFile: file, DB: fixed.IPv4.String(), Denies: tt.denied && h == bad})
				n := testnode.Start(t, h, testnode.Config{URL: url, Probe: true})
				n.Await(soon(), "that it runs", func(r testnode.Report) bool { return r.Self != "" })
				return n
			}
			deploy(old[0], tt.good)
			deploy(old[1], tt.good)
			awaitReady(t, old...)

			node, began := deploy(bad, tt.bad), time.Now()
			cause := "finds no member … " + tt.cause
			node.AwaitFunc(began.Add(15*time.Second), "a warning with the cause", func(log string) bool {
				return testutil.Has(log, "WARN this node's discovery keeps it from joining … "+cause)
			})

			// By then, the node would have started a cluster even behind a DNS cache.
			for ; time.Since(began) < 45*time.Second; time.Sleep(time.Second) {
				if ready, text := probe(t, bad); ready || !testutil.Has(text, "joining") {
					t.Fatalf("the new node's probe says %q; want that it's joining", text)
				}
				for _, h := range old {
					if ready, text := probe(t, h); !ready {
						t.Fatalf("an old node has stopped serving: %s", text)
					}
				}
			}

			node.Stop()
			deploy(fixed, tt.good)
			awaitReady(t, fixed)
		})
	}
}

func awaitReady(t *testing.T, all ...*hosts.Host) {
	t.Helper()
	for _, h := range all {
		testutil.Await(t, time.Minute, "that a node is ready", func() bool { ready, _ := probe(t, h); return ready })
	}
}

func probe(t *testing.T, h *hosts.Host) (ready bool, text string) {
	t.Helper()
	request := testutil.MustGet(http.NewRequestWithContext(t.Context(), http.MethodGet, "http://127.0.0.1:8080/readyz", nil))
	response, err := (&http.Transport{DialContext: h.Dial, DisableKeepAlives: true}).RoundTrip(request)
	testutil.Must(t, err)
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK, string(testutil.MustGet(io.ReadAll(response.Body)))
}
