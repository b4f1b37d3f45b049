// Package address decides where a node listens and which addresses it advertises.
//
// Configured values may contain go-sockaddr templates. If no address is configured, an
// [Advertiser] asks the [Machine] by which address the listed nodes reach this one, and
// otherwise takes the source address of the default route. That is only a guess, which the first
// connection with another node corrects. It chooses again when the machine loses the address.
package address

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-sockaddr/template"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// DefaultPort is used where none is given.
const DefaultPort = 4370

// expand runs the go-sockaddr templates in s, if there are any.
func expand(field, s string) (string, error) {
	s = exactInterfaces(s)
	var failed error
	parse := func(text string) string {
		out, err := template.Parse(text)
		switch {
		case failed != nil:
		case err != nil:
			failed = fmt.Errorf("mesh: Config.%s %q is not a go-sockaddr template: %w", field, s, err)
		case strings.TrimSpace(out) == "":
			failed = fmt.Errorf("mesh: Config.%s %q finds no address on this machine", field, s)
		}
		return out
	}
	// A template before a port by itself: it may find nothing, several
	// addresses, or an IPv6 one that needs brackets.
	out := regexp.MustCompile(`\[?(\{\{[^{}]*\}\})\]?:(\d+)`).ReplaceAllStringFunc(s, func(match string) string {
		i := strings.LastIndexByte(match, ':')
		hosts := strings.Fields(parse(strings.Trim(match[:i], "[]")))
		for j, h := range hosts {
			hosts[j] = net.JoinHostPort(h, match[i+1:])
		}
		return strings.Join(hosts, " ")
	})
	if strings.Contains(out, "{{") {
		out = parse(out)
	}
	return strings.TrimSpace(out), failed
}

// exactInterfaces has GetInterfaceIP "eth1" mean that interface. go-sockaddr takes
// the name for a pattern, which eth10 matches as well.
func exactInterfaces(s string) string {
	named := regexp.MustCompile("(GetInterfaceIPs?\\s+)[\"`]([^\"`]+)[\"`]")
	return named.ReplaceAllStringFunc(s, func(match string) string {
		parts := named.FindStringSubmatch(match)
		if _, err := net.InterfaceByName(parts[2]); err != nil {
			return match // a pattern
		}
		return parts[1] + strconv.Quote("^"+regexp.QuoteMeta(parts[2])+"$")
	})
}

// Bind returns the "host:port" to listen on.
func Bind(bind string) (string, error) {
	s, err := expand("Bind", bind)
	if err != nil {
		return "", err
	}
	if ip, err := netip.ParseAddr(strings.Trim(s, "[]")); err == nil {
		s = net.JoinHostPort(ip.String(), strconv.Itoa(DefaultPort)) // a template's answer has no port
	}
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return "", fmt.Errorf("mesh: Config.Bind %q: want host:port, such as 10.0.0.1:%d or :%d: %w", bind, DefaultPort, DefaultPort, err)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return "", fmt.Errorf("mesh: Config.Bind %q: port %q is not a number from 0 to 65535", bind, port)
	}
	return net.JoinHostPort(host, port), nil
}

// An Advertiser chooses a node's addresses. Its methods may be called from any goroutine.
type Advertiser struct {
	Configured string // Config.Advertise
	Listen     netip.AddrPort
	Toward     []transport.Node
	Machine    func() *Machine
	// LookUp returns the addresses of a host, or gives up soon.
	LookUp func(host string) []netip.Addr

	guessed atomic.Bool
}

// A Choice is what to advertise, and the reason for the log. The first address names the node.
type Choice struct {
	Addrs []string
	Why   string
}

// Choose returns the addresses to advertise now.
func (a *Advertiser) Choose() (Choice, error) {
	s, err := expand("Advertise", a.Configured)
	hosts := strings.Fields(strings.ReplaceAll(s, ",", " "))
	switch {
	case err != nil:
		return Choice{}, err
	case len(hosts) > wire.MaxAddrs:
		return Choice{}, fmt.Errorf("mesh: Config.Advertise %q names %d addresses; want at most %d", a.Configured, len(hosts), wire.MaxAddrs)
	case len(hosts) > 0:
		return a.parse(hosts)
	case !a.Listen.Addr().IsUnspecified():
		return a.choice(a.Listen.Addr(), "the address listened on"), nil
	}
	ip, why := a.Machine().choose(a.Listen.Port(), a.listed(false), func() []netip.AddrPort { return a.listed(true) })
	if !ip.IsValid() {
		return Choice{}, errors.New("mesh: this machine has no address to advertise: set Config.Advertise (CLUSTER_ADVERTISE), or Config.Bind (CLUSTER_BIND) to 127.0.0.1 for nodes on this machine only")
	}
	a.guessed.Store(why == byDefaultRoute)
	return a.choice(ip, why), nil
}

func (a *Advertiser) choice(ip netip.Addr, why string) Choice {
	return Choice{[]string{netip.AddrPortFrom(ip, a.Listen.Port()).String()}, why}
}

func (a *Advertiser) parse(hosts []string) (Choice, error) {
	c := Choice{Why: "Config.Advertise (CLUSTER_ADVERTISE)"}
	for _, host := range hosts {
		n, err := transport.ParseNodeWithPort(host, int(a.Listen.Port()))
		if err != nil || n.Name() != "" {
			err = cmp.Or(err, errors.New("the name before the @ belongs into Config.Name"))
			return c, fmt.Errorf("mesh: Config.Advertise %q: want host or host:port: %w", a.Configured, err)
		}
		c.Addrs = append(c.Addrs, n.Addr())
	}
	return c, nil
}

// listed returns the IP addresses in Toward, or those of its host names if lookUp is set.
func (a *Advertiser) listed(lookUp bool) (addrs []netip.AddrPort) {
	found := make([][]netip.Addr, len(a.Toward))
	var lookups sync.WaitGroup
	for i, n := range a.Toward {
		if ip, ok := n.IP(); ok && !lookUp {
			found[i] = []netip.Addr{ip}
		} else if !ok && lookUp {
			lookups.Go(func() { found[i] = a.LookUp(n.Host()) })
		}
	}
	lookups.Wait()
	for i, n := range a.Toward {
		for _, ip := range found[i] {
			// Debian and Ubuntu resolve a host's own name to 127.0.1.1, where no other host reaches it.
			if !lookUp || !ip.IsLoopback() || n.Host() == "localhost" {
				addrs = append(addrs, netip.AddrPortFrom(ip.Unmap(), uint16(n.Port())))
			}
		}
	}
	return addrs
}

// Settle replaces a guess by the local address of the first connection with another node. On
// some machines the default route leads to no other node, and the tasks of a Docker Swarm even
// have the same address there. It reports false if there is nothing to replace.
func (a *Advertiser) Settle(local netip.Addr) (Choice, bool) {
	if !a.guessed.Load() || !local.IsGlobalUnicast() {
		return Choice{}, false
	}
	name := a.Machine().nameOf(local)
	return a.choice(local, "address of the first connection with another node"), name != "" && !forContainers(name) && a.guessed.Swap(false)
}

// Renew chooses again if the machine has lost the address of self: it has a new lease, has
// joined another network, or was migrated. It reports false if there is no need or no network.
func (a *Advertiser) Renew(self transport.Node) (Choice, bool) {
	chosen := a.Configured == "" && a.Listen.Addr().IsUnspecified() || strings.Contains(a.Configured, "{{")
	if ip, _ := self.IP(); !chosen || !ip.IsLoopback() && a.Machine().has(ip) {
		return Choice{}, false
	}
	c, err := a.Choose()
	if err != nil {
		return c, false
	}
	ip, ok := transport.Node(c.Addrs[0]).IP()
	return c, ok && !ip.IsLoopback()
}

// ListensAt reports whether a dial of addr would reach this node's own listener.
func (a *Advertiser) ListensAt(addr string) bool {
	to, _ := netip.ParseAddrPort(addr)
	return to == a.Listen || to.Port() == a.Listen.Port() && a.Listen.Addr().IsUnspecified() && (to.Addr().IsLoopback() || IsLocal(to.Addr()))
}

// IsLocal reports whether this machine has an address. Of the many loopback addresses, only the
// two of localhost count.
func IsLocal(ip netip.Addr) bool {
	addrs, _ := net.InterfaceAddrs()
	return ip == netip.IPv6Loopback() || slices.Contains(ips(addrs), ip)
}

// Advice says what nodes that claim the same address should advertise instead: the addresses of
// their ends of a connection.
func Advice(claimed string, ends ...net.Addr) string {
	var values []string
	for _, end := range ends {
		if host, _, _ := net.SplitHostPort(end.String()); host != transport.Node(claimed).Host() {
			values = append(values, fmt.Sprintf("CLUSTER_ADVERTISE=%s on host %s", host, host))
		}
	}
	return "set " + cmp.Or(strings.Join(values, " and "), "CLUSTER_ADVERTISE on each host to an address of its own")
}
