package dns

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"time"

	miekg "github.com/miekg/dns"

	"github.com/libcluster-go/cluster/transport"
)

// config says which servers to ask, and how.
type config struct {
	*miekg.ClientConfig // with a port at each server

	rotate bool // each lookup begins with another server
}

// config returns what Servers or resolv.conf say.
func (s Strategy) config() (config, error) {
	var data []byte
	if s.Servers == nil {
		var err error
		if data, err = os.ReadFile(cmp.Or(s.ResolvConf, "/etc/resolv.conf")); err != nil {
			return config{}, fmt.Errorf("dns: no servers are known; set Servers: %w", err)
		}
	}
	parsed, err := miekg.ClientConfigFromReader(bytes.NewReader(data))
	if err != nil {
		return config{}, fmt.Errorf("dns: resolv.conf: %w", err)
	}
	// One of the two lists is empty.
	if parsed.Servers, err = serverAddrs(slices.Concat(s.Servers, parsed.Servers)); err != nil {
		return config{}, err
	}
	parsed.Attempts = cmp.Or(s.Attempts, parsed.Attempts)
	rotate := regexp.MustCompile(`(?m)^options\s(.*\s)?rotate\b`) // which the parser ignores
	return config{parsed, rotate.Match(data)}, nil
}

// serverAddrs adds the default port to servers that have none.
func serverAddrs(servers []string) (addrs []string, err error) {
	if len(servers) == 0 {
		return nil, errors.New(`dns: neither Servers nor resolv.conf names a server; want at least one, such as "10.0.0.53"`)
	}
	for i, server := range servers {
		n, err := transport.ParseNodeWithPort(withPort(server, 53), 53)
		if err != nil || n.Name() != "" {
			return nil, fmt.Errorf(`dns: Servers[%d] is %q; want an address such as "10.0.0.53" or "127.0.0.1:8600"`, i, server)
		}
		addrs = append(addrs, n.Addr())
	}
	return addrs, nil
}

// withPort adds a port to an IP address. Other hosts can have one already. Without it,
// fd00::53 would be rejected, because it could mean port 53 of fd00::.
func withPort(host string, port uint16) string {
	if ip, err := netip.ParseAddr(host); err == nil && port != 0 {
		return netip.AddrPortFrom(ip, port).String()
	}
	return host
}

// names returns the complete names that a query can stand for, in the order in
// which they are tried.
func (c config) names(query string) []string {
	return slices.DeleteFunc(c.NameList(query), func(name string) bool {
		_, valid := miekg.IsDomainName(name) // "search ." makes invalid ones
		return !valid
	})
}

// A question asks for the records of one type that a name has.
type question struct {
	name string // complete, with a dot at the end
	kind uint16 // such as miekg.TypeA
}

// A reply is the outcome of a question. If err isn't nil, msg is empty or a part of
// the answer.
type reply struct {
	question

	server string
	msg    *miekg.Msg
	err    error
}

type dialer func(ctx context.Context, network, address string) (net.Conn, error)

// ask sends a question to a server over UDP, and over TCP if the answer doesn't
// fit. Queries don't use EDNS0, so every server understands them.
func (q question) ask(ctx context.Context, dial dialer, server string) reply {
	m, err := q.exchange(ctx, dial, "udp", server)
	if err == nil && m.Truncated {
		part := m
		if m, err = q.exchange(ctx, dial, "tcp", server); err != nil {
			m, err = part, fmt.Errorf("truncated over UDP, and over TCP: %w", err)
		}
	}
	return reply{q, server, cmp.Or(m, new(miekg.Msg)), err}
}

func (q question) exchange(ctx context.Context, dial dialer, network, server string) (m *miekg.Msg, err error) {
	conn, err := dial(ctx, network, server)
	if err == nil {
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		// Only ctx ends the exchange. Some servers send packets of more than the 512
		// bytes that are allowed; a small buffer would cut them without an error.
		client := miekg.Client{Timeout: time.Hour, UDPSize: 4096}
		m, _, err = client.ExchangeWithConn(new(miekg.Msg).SetQuestion(q.name, q.kind), &miekg.Conn{Conn: conn})
	}
	if err == nil || m != nil && m.Truncated { // possibly in the middle of a record
		return m, nil
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err // without our port, so that the same failure has the same text
	}
	return nil, err
}
