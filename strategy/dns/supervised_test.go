package dns

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/memory"
)

// TestStaysLinked checks that no node is disconnected when DNS servers disagree or fail,
// and that at most one warning is logged.
func TestStaysLinked(t *testing.T) {
	const rotate = "nameserver 10.0.0.1\nnameserver 10.0.0.2\noptions rotate\n"
	for name, tt := range map[string]struct {
		before, after map[string]string // what the servers say at first, and a minute later
		warning       string
	}{
		"one server doesn't know the newest node": {
			before: map[string]string{"web. A": a2 + a3, "10.0.0.1:53 web. A": a2},
		},
		"one server doesn't know the name": {
			before: map[string]string{"web. A": a2 + a3, "10.0.0.1:53 web. A": "NXDOMAIN"},
		},
		"AAAA queries get no answer": {
			before:  map[string]string{"web. A": a2 + a3, "web. AAAA": "silent"},
			warning: "ip4",
		},
		"an outage": {
			before:  map[string]string{"web. A": a2 + a3},
			after:   map[string]string{"web. A": "silent", "web. AAAA": "SERVFAIL"},
			warning: "SERVFAIL",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memory.New()
				for _, n := range []cluster.Node{"10.0.0.1:4370", "10.0.0.2:4370", "10.0.0.3:4370"} {
					_, err := network.Join(n)
					must(t, err)
				}
				s := resolvConf(t, rotate)
				s.Network = ""
				f := &fake{says: tt.before}
				var log bytes.Buffer
				sup, err := cluster.Start(t.Context(), []cluster.Topology{{Name: "web", Strategy: faked{s, f}}},
					cluster.WithTransport(network.Transport("10.0.0.1:4370")), cluster.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
				must(t, err)
				time.Sleep(time.Minute)
				for key, text := range tt.after {
					f.set(key, text)
				}
				time.Sleep(10 * time.Minute)
				if n := len(sup.Status().Links); n != 2 {
					t.Errorf("%d nodes are linked, want 2", n)
				}
				sup.Stop()
				must(t, sup.Wait())
				warnings := strings.Count(log.String(), "level=WARN")
				if strings.Count(log.String(), " node=") != 2 || warnings > 1 || (warnings == 1) != (tt.warning != "") || !strings.Contains(log.String(), tt.warning) {
					t.Errorf("the log has %d warnings, want %q:\n%s", warnings, tt.warning, &log)
				}
			})
		})
	}
}
