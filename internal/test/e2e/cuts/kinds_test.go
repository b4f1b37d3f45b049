//go:build linux

package cuts_test

import (
	"fmt"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

// noticed is long enough for both sides to give up on a silent connection.
const noticed = 16 * time.Second

type step = func(*world)

// A cut separates the victim from the other hosts.
type cut struct {
	name              string
	prepare, do, undo step // prepare may be nil

	onlyInFull bool
	// needsCleanHeal means that the victim's kernel forgets its connections within seconds. If they work again before new
	// ones do, it resets them, which looks like a crash.
	needsCleanHeal bool
}

// In a script, $IP is the victim's address.
func onVictim(script string) step {
	return func(w *world) { w.host().Shell(w.t, fmt.Sprintf("IP=%s\n%s", w.host().IPv4, script)) }
}

func (w *world) host() *hosts.Host     { return w.net.Hosts[len(w.net.Hosts)-1] }
func (w *world) others() []*hosts.Host { return w.net.Hosts[:len(w.net.Hosts)-1] }

func inTurn(steps ...step) step {
	return func(w *world) {
		for _, s := range steps {
			s(w)
		}
	}
}

func pause(d time.Duration) step { return func(*world) { time.Sleep(d) } }

// firewall replaces the victim's rules for packets from and to other hosts.
func firewall(in, out string) step {
	return onVictim(fmt.Sprintf(`nft 'table ip wall; delete table ip wall; table ip wall {
		chain in { type filter hook input priority 0; iif lo accept; %s
		}; chain out { type filter hook output priority 0; oif lo accept; %s
		}; }'`, in, out))
}

func isolate(w *world)   { w.net.Isolate(w.host()) }
func reconnect(w *world) { w.net.Heal(w.net.Hosts...) }

func loseFromVictim(w *world) { isolate(w); w.net.HealOneWay(w.others(), []*hosts.Host{w.host()}) }
func loseToVictim(w *world)   { isolate(w); w.net.HealOneWay([]*hosts.Host{w.host()}, w.others()) }

func cuts() []cut {
	const reset = "meta l4proto tcp reject with tcp reset"
	open, dropAll := firewall("", ""), firewall("drop", "drop")
	resetAll := firewall(reset, "tcp flags rst accept; "+reset)
	rejectWith := func(how string) step { return firewall("reject "+how, "ip protocol tcp reject "+how) }
	route := func(kind string) cut {
		add, remove := onVictim("ip route add "+kind+" 10.77.0.0/25"), onVictim("ip route delete 10.77.0.0/25")
		return cut{name: "a route of the type " + kind, do: add, undo: remove}
	}
	hang := func(w *world) { w.proxy.Signal(syscall.SIGSTOP) }

	all := []cut{
		{name: "the interface is down", do: onVictim("ip link set eth0 down"), undo: onVictim("ip link set eth0 up")},
		{name: "the interface is deleted", do: func(w *world) { w.net.Unplug(w.host()) }, undo: func(w *world) { w.net.Plug(w.host()) }},
		{name: "the address is removed", do: onVictim("ip address flush dev eth0"), undo: onVictim("ip address add $IP/24 dev eth0")},
		{name: "a firewall drops incoming packets", do: firewall("drop", ""), undo: open},
		{name: "a firewall drops outgoing packets", do: firewall("", "drop"), undo: open},
		{name: "a firewall drops all packets", do: dropAll, undo: open},
		{name: "the bridge loses all packets", do: isolate, undo: reconnect},
		{
			name: "a proxy hangs and is killed", prepare: installProxy,
			do: inTurn(hang, pause(noticed), func(w *world) { w.proxy.Kill() }), undo: startProxy,
		},
		{
			name: "the kernel gives up during a large send", prepare: onVictim("echo 4 >/proc/sys/net/ipv4/tcp_retries2"),
			do: inTurn(dropAll, func(w *world) { w.victim().Signal(testnode.GoAhead) }), undo: open, needsCleanHeal: true,
		},
	}

	for _, c := range []cut{
		{name: "the route is removed", do: onVictim("ip route delete 10.77.0.0/24"), undo: onVictim("ip route add 10.77.0.0/24 dev eth0")},
		route("blackhole"),
		route("prohibit"),
		{name: "a firewall rejects", do: rejectWith(""), undo: open},
		{name: "a firewall says that the host is unreachable", do: rejectWith("with icmp type host-unreachable"), undo: open},
		{name: "a firewall says that it's prohibited", do: rejectWith("with icmp type admin-prohibited"), undo: open},
		{name: "a firewall drops and then resets", do: inTurn(dropAll, pause(noticed), resetAll), undo: open},
		{name: "the bridge loses the host's packets", do: loseFromVictim, undo: reconnect},
		{name: "the bridge loses packets to the host", do: loseToVictim, undo: reconnect},
		{name: "a proxy hangs", prepare: installProxy, do: hang, undo: func(w *world) { w.proxy.Signal(syscall.SIGCONT) }},
		{name: "packets are lost behind a proxy", prepare: installProxy, do: isolate, undo: reconnect},
	} {
		c.onlyInFull = true
		all = append(all, c)
	}
	return all
}

// A healing ends a cut with the given step.
type healing func(w *world, undo step)

func healAtOnce(w *world, undo step) { undo(w) }

func healOneWayFirst(w *world, undo step) {
	inTurn(isolate, undo, loseToVictim, pause(12*time.Second), loseFromVictim, pause(12*time.Second), reconnect)(w)
}

func healAfterFlapping(w *world, undo step) {
	inTurn(isolate, undo)(w)
	for range 6 {
		inTurn(reconnect, pause(300*time.Millisecond), isolate, pause(4*time.Second))(w)
	}
	reconnect(w)
}
