package address

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// A Machine is what the choice of an address depends on.
type Machine struct {
	Interfaces []Interface // those that are up
	// Route returns the source address of packets to an address; zero if no route leads there.
	Route func(to netip.Addr) netip.Addr
}

// An Interface is a network interface.
type Interface struct {
	Name  string
	Addrs []netip.Addr
}

// ThisMachine returns the machine that the program runs on, as it is now.
func ThisMachine() *Machine {
	m := &Machine{Route: sourceOf}
	interfaces, _ := net.Interfaces() // the routes may still tell
	for _, i := range interfaces {
		if addrs, _ := i.Addrs(); i.Flags&net.FlagUp != 0 {
			m.Interfaces = append(m.Interfaces, Interface{i.Name, ips(addrs)})
		}
	}
	return m
}

func ips(addrs []net.Addr) (all []netip.Addr) {
	for _, a := range addrs {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			all = append(all, prefix.Addr().Unmap())
		}
	}
	return all
}

// sourceOf asks the kernel for the source address of packets to an address.
// Connecting a UDP socket sends nothing.
func sourceOf(to netip.Addr) netip.Addr {
	const anyPort = 9
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, anyPort)))
	if err != nil {
		return netip.Addr{}
	}
	defer func() { _ = conn.Close() }()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap() //nolint:forcetypeassert // it is a UDP socket
}

// byDefaultRoute is the reason for an address that was chosen without knowing any other
// node.
const byDefaultRoute = "source address of the default route"

// choose returns the address that a node advertises when its configuration
// names none, and the reason for the log. The nodes that it will talk to come
// first: listed are their addresses, and lookUp returns more of them if these
// don't settle it. It returns the zero Addr if the machine has no address.
func (m *Machine) choose(port uint16, listed []netip.AddrPort, lookUp func() []netip.AddrPort) (netip.Addr, string) {
	if ip, why := m.toward(port, listed); ip.IsValid() {
		return ip, why
	}
	if ip, why := m.toward(port, lookUp()); ip.IsValid() {
		return ip, why
	}
	// The default route is the one that leads to a root name server
	// (a.root-servers.net). Nothing is sent there.
	for _, to := range []string{"198.41.0.4", "2001:503:ba3e::2:30"} {
		if ip := m.Route(netip.MustParseAddr(to)); ip.IsGlobalUnicast() {
			return ip, byDefaultRoute
		}
	}
	return m.anyAddr()
}

// toward chooses the address by which the listed nodes know this one: a listed address of this
// machine, or else the source address of the route to the first that can be reached. Loopback
// addresses count only if no other is listed.
func (m *Machine) toward(port uint16, listed []netip.AddrPort) (netip.Addr, string) {
	remote := slices.DeleteFunc(slices.Clone(listed), func(a netip.AddrPort) bool { return a.Addr().IsLoopback() })
	own := listed
	if len(remote) > 0 {
		own = slices.DeleteFunc(slices.Clone(remote), func(a netip.AddrPort) bool { return !m.has(a.Addr()) })
	}
	if len(own) > 0 {
		samePort := slices.IndexFunc(own, func(a netip.AddrPort) bool { return a.Port() == port })
		return own[max(samePort, 0)].Addr(), "address of this host among the listed nodes"
	}
	for _, a := range remote {
		if ip := m.Route(a.Addr()); ip.IsGlobalUnicast() {
			return ip, fmt.Sprintf("source address of the route to %s, a listed node", a.Addr())
		}
	}
	return netip.Addr{}, ""
}

func (m *Machine) has(ip netip.Addr) bool { return m.nameOf(ip) != "" }

// nameOf returns the interface that has an address; empty if none has.
func (m *Machine) nameOf(ip netip.Addr) string {
	for _, i := range m.Interfaces {
		if slices.Contains(i.Addrs, ip) {
			return i.Name
		}
	}
	return ""
}

// anyAddr is for a machine without a default route.
func (m *Machine) anyAddr() (netip.Addr, string) {
	var usable, loopback []netip.Addr
	for _, i := range m.Interfaces {
		for _, ip := range i.Addrs {
			if ip.IsLoopback() {
				loopback = append(loopback, ip)
			} else if ip.IsGlobalUnicast() && !forContainers(i.Name) {
				usable = append(usable, ip)
			}
		}
	}
	if len(usable) > 0 {
		ip := usable[max(0, slices.IndexFunc(usable, netip.Addr.Is4))] // IPv4 if there is one
		return ip, "address of " + m.nameOf(ip) + ", as there is no default route"
	}
	return cmp.Or(loopback...), "no network: only nodes on this host can reach it; set CLUSTER_ADVERTISE if that is wrong"
}

// forContainers reports whether an interface connects this machine only with
// containers and virtual machines on it, by the names that Docker, Podman,
// Kubernetes' network plugins, LXD, Incus, libvirt, VMware and VirtualBox give.
func forContainers(name string) bool {
	for _, prefix := range []string{
		"docker", "br-", "podman", "cni", "nerdctl", "flannel", "cali", "vxlan.calico", "cilium", "lxc", "weave",
		"kube-", "nodelocaldns", "veth", "lxdbr", "incusbr", "virbr", "vmnet", "vboxnet", "vEthernet",
	} {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}
