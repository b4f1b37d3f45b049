//go:build linux

package cuts_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

// This file is a sidecar on the victim's host. Connections to the mesh's port of the nth host are redirected to its nth port.

const (
	firstProxyPort = 5000
	proxyMark      = 1 // exempts the proxy's own connections
)

type proxyConfig struct{ Hosts []string }

func installProxy(w *world) {
	var rules strings.Builder
	for i, host := range w.net.Addresses() {
		fmt.Fprintf(&rules, "ip daddr %s tcp dport 4370 meta mark != %d redirect to %d; ", host, proxyMark, firstProxyPort+i)
	}
	w.host().Shell(w.t, fmt.Sprintf(`nft 'table ip sidecar { chain in { type nat hook prerouting priority -100; %s };
		chain out { type nat hook output priority -100; %[1]s }; }'`, &rules))
	startProxy(w)
}

func startProxy(w *world) {
	w.proxy = program.StartFunc[bool](w.t, "the proxy", w.host().Self(), proxyConfig{w.net.Addresses()})
	w.proxy.Await(time.Now().Add(patience), "that it listens", func(listens bool) bool { return listens })
}

// runProxy is a process of its own, with which its goroutines end.
func runProxy(ctx context.Context, c proxyConfig) error {
	for i, host := range c.Hosts {
		listener := testutil.MustGet(new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprint(":", firstProxyPort+i)))
		go func() {
			for {
				go relay(ctx, testutil.MustGet(listener.Accept()), host)
			}
		}()
	}
	child.Report(true)
	<-ctx.Done()
	return nil
}

func relay(ctx context.Context, client net.Conn, host string) {
	defer client.Close()
	dialer := net.Dialer{Timeout: 10 * time.Second, Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_MARK, proxyMark) })
	}}
	server, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(host, "4370"))
	if err != nil {
		return
	}

	go func() { _, _ = io.Copy(server, client); _ = server.Close() }()
	_, _ = io.Copy(client, server)
}
