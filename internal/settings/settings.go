// Package settings reads and checks what a program or its environment sets, and has the defaults that several packages
// share, so that they mean the same everywhere.
package settings

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// DefaultPort is the port of nodes for which none is given. The mesh listens on it by
// default. Programs know it as mesh.Port.
const DefaultPort = 4370

// MaxHeartbeat is the longest time between a node's signs of life. Timeouts are multiples of that time, and must not
// overflow.
const MaxHeartbeat = 365 * 24 * time.Hour

// CacheTimeout is how long to wait until the caches in front of a discovery source, such as DNS, have expired.
// CoreDNS's "cache 30" keeps an answer for 30 seconds; see https://coredns.io/plugins/cache/.
const CacheTimeout = 35 * time.Second

// MaxNodes is the most nodes that one discovery result can have. A larger result is a mistake, such as a selector that
// matches every pod, and dialing it would exhaust this node's memory.
const MaxNodes = 20_000

// CheckCount returns an error if a list has more than [MaxNodes] nodes.
func CheckCount(nodes int) error {
	if nodes > MaxNodes {
		return fmt.Errorf("the list is over the limit of %d nodes", MaxNodes)
	}
	return nil
}

// ErrNoSelf is the failure of a strategy that registers this node, but has no address for it.
var ErrNoSelf = errors.New("this node can't register, because its address is unknown; " +
	"set Self next to Connect, Disconnect and ListNodes")

// Port returns port, or DefaultPort if port is zero.
func Port(port int) int { return cmp.Or(port, DefaultPort) }

// RedactURL hides the user and the password of a URL, so that an error can quote it. The URL may be invalid.
func RedactURL(rawURL string) string {
	return regexp.MustCompile(`(?s)^(\w+://)?.*@`).ReplaceAllString(rawURL, "${1}xxxxx@")
}

// Problems collects the errors in a strategy's settings.
type Problems struct {
	// Package is the prefix of each error.
	Package string

	errs []error
}

// Add records a problem. Its arguments are those of [fmt.Errorf].
func (p *Problems) Add(format string, args ...any) {
	p.errs = append(p.errs, fmt.Errorf("%s: %w", p.Package, fmt.Errorf(format, args...)))
}

// Err returns all problems as one error, or nil if there are none.
func (p *Problems) Err() error { return errors.Join(p.errs...) }

// CheckPort checks a field called Port.
func (p *Problems) CheckPort(port int) {
	if port < 0 || port > 65535 {
		p.Add("Port is %d; want 1 to 65535, or 0 for %d", port, DefaultPort)
	}
}

// CheckBasename checks a field called Basename.
func (p *Problems) CheckBasename(name string) {
	if name == "" {
		return
	}
	if _, err := transport.ParseNode(name + "@localhost:1"); err != nil {
		p.Add(`Basename is %q; want at most 255 bytes without spaces and @, such as "web"`, name)
	}
}

// CheckInterval checks a field called Interval, in which zero means fallback.
func (p *Problems) CheckInterval(interval, fallback time.Duration) {
	// A tiny interval probably lacks its unit.
	if interval != 0 && interval < time.Millisecond {
		p.Add("Interval is %s; want at least 1ms, or 0 for %s", interval, fallback)
	}
}

// CheckNames returns an error if two nodes have different names but the same address. Erlang allows that, because epmd
// finds the port for each name.
//
// It also finds the typing mistakes that parse as a name or an IPv6 zone, such as "10.0.0.1,web@10.0.0.2".
func CheckNames(nodes []transport.Node) error {
	byAddr := map[string]transport.Node{}
	for _, n := range nodes {
		switch {
		case strings.ContainsAny(string(n), `,;"`):
			return fmt.Errorf("%q has a comma, a semicolon or a quote; want one node per entry", n)
		case strings.ContainsAny(string(n), "${"), strings.Contains(n.Name(), "%"):
			return fmt.Errorf("%q has a placeholder that wasn't expanded; want its value", n)
		case n.Name() == "":
			continue
		}
		if other, ok := byAddr[n.Addr()]; ok && other != n {
			return fmt.Errorf("%s and %s have the same address; "+
				"give each node its own port, here and in LIBCLUSTER_BIND, or use strategy/local", other, n)
		}
		byAddr[n.Addr()] = n
	}
	return nil
}
