//go:build linux

package networks_test

import (
	"context"
	"encoding/json"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
)

const service = "web.prod.test."

// A zone has the name of the service, and a wildcard under wild.test that leads nowhere.
type zone struct {
	File     string // has the service's addresses, and is read for each query
	DropAAAA bool
}

// startDNS serves the addresses on a host. The function that it returns replaces them.
func startDNS(t *testing.T, h *hosts.Host, addrs string) (list func(addrs string)) {
	t.Helper()
	file := tempFile(t, addrs)
	start(t, h, config{Zone: &zone{File: file}})

	return func(addrs string) {
		t.Helper()
		if err := os.Rename(tempFile(t, addrs), file); err != nil {
			t.Fatal(err)
		}
	}
}

func (z zone) answer(q dnsmessage.Question) (records []dnsmessage.Resource, code dnsmessage.RCode) {
	text, err := os.ReadFile(z.File)
	if err != nil {
		return nil, dnsmessage.RCodeServerFailure
	}

	addrs := strings.Fields(string(text))
	if strings.HasSuffix(q.Name.String(), ".wild.test.") {
		addrs = []string{"10.77.0.99"}
	} else if q.Name.String() != service || len(addrs) == 0 {
		return nil, dnsmessage.RCodeNameError
	}

	header := dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}
	for _, addr := range addrs {
		switch ip := netip.MustParseAddr(addr); {
		case ip.Is4() && q.Type == dnsmessage.TypeA:
			records = append(records, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: ip.As4()}})
		case ip.Is6() && q.Type == dnsmessage.TypeAAAA:
			records = append(records, dnsmessage.Resource{Header: header, Body: &dnsmessage.AAAAResource{AAAA: ip.As16()}})
		}
	}
	return records, dnsmessage.RCodeSuccess
}

func (z zone) serve(ctx context.Context) error {
	conn, err := net.ListenPacket("udp", ":53")
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	_ = json.NewEncoder(os.Stdout).Encode(report{Self: "dns:53"})

	buf := make([]byte, 1500)
	for {
		n, from, err := conn.ReadFrom(buf)
		if err != nil {
			return err
		}
		var m dnsmessage.Message
		if err := m.Unpack(buf[:n]); err != nil {
			return err
		}
		q := m.Questions[0]
		if z.DropAAAA && q.Type == dnsmessage.TypeAAAA {
			continue
		}

		m.Response, m.RecursionAvailable = true, true
		m.Answers, m.RCode = z.answer(q)
		answer, _ := m.Pack()
		_, _ = conn.WriteTo(answer, from)
	}
}

func TestNames(t *testing.T) {
	t.Parallel()
	const server = "nameserver 10.77.0.1\n"
	for name, tt := range map[string]struct {
		zone             zone
		file, text, host string
	}{
		"the first server is silent": {file: "/etc/resolv.conf", text: "nameserver fd77::1\n" + server, host: "web.prod.test"},
		"AAAA queries are dropped": {
			zone: zone{DropAAAA: true}, file: "/etc/resolv.conf", text: server + "search a.test b.test prod.test\n",
			host: "web",
		},
		"a final dot":        {file: "/etc/resolv.conf", text: server + "search wild.test\noptions ndots:5\n", host: "web.prod.test."},
		"a host with a zone": {file: "/etc/hosts", text: "fe80::1%eth0 web\n", host: "web"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			all := hosts.New(t, 2).Hosts
			shAll(t, all, "ip addr flush dev eth0 scope link; ip addr add fe80::$N/64 dev eth0 nodad\n"+
				drop("ip6 daddr fd77::1 udp dport 53"))
			tt.zone.File = tempFile(t, "10.77.0.1")
			start(t, all[0], config{Zone: &tt.zone})

			cfg := config{Hosts: []string{tt.host}, Mounts: map[string]string{tt.file: tempFile(t, tt.text)}}
			awaitMesh([]*node{start(t, all[0], config{}), start(t, all[1], cfg, "GODEBUG=netdns=go")}, "")
		})
	}
}
