//go:build linux

package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/program"
	"github.com/libcluster-go/cluster/internal/test/e2e/readme"
)

// TestDNSStrategy links two hosts through the system's resolv.conf and hosts file. The name
// server is 10.77.0.2 and fe80::53; testdata/dnsnode describes its zone.
func TestDNSStrategy(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("testdata/dnsnode/main.go")
	if err != nil {
		t.Fatal(err)
	}
	path := readme.Build(t, string(source))

	const server = "nameserver 10.77.0.2\n"
	for name, tt := range map[string]struct{ url, resolvConf, hostsFile, fault string }{
		"the first server is dead": {url: "dns://web.prod.test", resolvConf: "nameserver 10.77.0.99\n" + server},
		"the server is slow":       {url: "dns://web.prod.test:4370", resolvConf: server, fault: "slow"},
		"AAAA queries are dropped": {
			url: "dns://web.prod?complete=true", resolvConf: server + "search prod.test test\noptions ndots:5",
			fault: "no-aaaa",
		},
		"a zone and unusable lines": {
			url: "dns://web.prod.test", resolvConf: "nameserver 0.0.0.0\nnameserver x\nnameserver fe80::53%eth0",
		},
		"only TCP works":             {url: "dns://web.prod.test", resolvConf: server + "options use-vc", fault: "no-udp"},
		"the domain of the hostname": {url: "dns://web", resolvConf: server},
		"a wildcard search domain": {
			url: "dns://web.prod.test.?srv=true&names=true", resolvConf: server + "search wild.test\noptions ndots:5",
		},
		"only the hosts file":      {url: "dns://peer", hostsFile: "10.77.0.2 peer"},
		"the hosts file hides DNS": {url: "dns://web", resolvConf: server, hostsFile: "10.77.0.1 web"},
		"several topologies":       {url: "dns://none.test. web=DNS://web.prod.test", resolvConf: server},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			net := hosts.New(t, 2)
			net.Hosts[0].Shell(t, "ip addr add fe80::1/64 dev eth0 nodad")
			net.Hosts[1].Shell(t, "ip addr add fe80::53/64 dev eth0 nodad")

			dir := t.TempDir()
			for file, text := range map[string]string{"resolv.conf": tt.resolvConf, "hosts": tt.hostsFile} {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text+"\n"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			start := func(h *hosts.Host, url string, args string) *program.Program {
				script := fmt.Sprintf(`mount --bind %[1]q/resolv.conf /etc/resolv.conf; mount --bind %[1]q/hosts /etc/hosts
					hostname a.prod.test; exec %q %s`, dir, path, args)
				env := []string{"PATH=" + os.Getenv("PATH"), "CLUSTER_SECRET=" + secret, "CLUSTER_TOPOLOGY=" + url}
				return run(t, h, url, "unshare", env, "--mount", "--uts", "sh", "-ec", script)
			}

			start(net.Hosts[1], "static://", "serve "+tt.fault).Await(time.Now().Add(time.Minute), "listening")
			start(net.Hosts[0], tt.url, "").Await(time.Now().Add(time.Minute), program.Connected)
		})
	}
}
