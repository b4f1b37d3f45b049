//go:build linux

package networks_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

// debianHosts returns the path of a hosts file for the host webN. Debian maps a host's own name to 127.0.1.1.
func debianHosts(t *testing.T, n int) string {
	t.Helper()
	text := "127.0.0.1 localhost\n127.0.1.1 web1\n10.77.0.2 web2\n10.77.0.3 web3\n"
	if n != 1 {
		own := fmt.Sprintf("10.77.0.%d", n)
		text = strings.NewReplacer("127.0.1.1", "10.77.0.1", own, "127.0.1.1").Replace(text)
	}
	return tempFile(t, text)
}

// Each node is bound to one address, so it doesn't listen where its own name leads.
func (d doctor) testOwnHostName(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"static", "hostsfile", "dns"} {
		t.Run(source, func(t *testing.T) {
			t.Parallel()
			all, list := hosts.New(t, 3).Hosts, tempFile(t, "web1\nweb2\nweb3\n")
			url := map[string]string{
				"static":    "static://web1,web2,web3",
				"hostsfile": "hostsfile://" + list,
				"dns":       "dns://web1,web2,web3?complete=true&interval=500ms",
			}[source]
			startDNS(t, all[1], "") // it knows none of the names
			resolvConf := tempFile(t, "nameserver 10.77.0.2\n")

			var nodes []*testnode.Node
			for i, h := range all {
				cfg := testnode.Config{Hosts: []string{"web1", "web2", "web3"}, Hostname: fmt.Sprint("web", i+1)}
				cfg.Mounts = map[string]string{"/etc/hosts": debianHosts(t, i+1), "/etc/resolv.conf": resolvConf}
				if source != "static" {
					cfg.URL = url
				}
				nodes = append(nodes, start(t, h, cfg, "LIBCLUSTER_BIND="+h.IPv4.String()))
			}
			awaitMesh(nodes, "10.77.0.")

			setup := fmt.Sprintf("hostname web1; mount --bind %s /etc/hosts; mount --bind %s /etc/resolv.conf\n"+
				"export LIBCLUSTER_BIND=10.77.0.1", debianHosts(t, 1), resolvConf)
			d.runWithURL(t, all[0], setup, url, "all nodes are connected to each other\n", "status 0")
			time.Sleep(12 * time.Second) // a listed node that doesn't answer gets 10 seconds to start
			for _, n := range nodes {
				if text := warnings(n); text != "" {
					t.Errorf("%s warned:\n%s", n.Report().Self, text)
				}
			}

			switch source {
			case "static":
				for _, n := range nodes {
					n.Signal(testnode.DelistFirst)
				}
			case "hostsfile":
				testutil.ReplaceFile(t, list, "web2\nweb3\n")
			default:
				return // DNS never removes a running node
			}
			nodes[0].Await(soon(), "its removal", func(r testnode.Report) bool { return r.Reason == transport.Removed })
		})
	}
}
