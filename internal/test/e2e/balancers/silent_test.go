//go:build linux

package balancers_test

import (
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"golang.org/x/sys/unix"
)

// A host that reboots or has lost its power doesn't refuse connections. By default, nginx then waits for a minute, and
// HAProxy tries the same host for 20 seconds before it answers 503.
func TestSilentHostBehindBalancers(t *testing.T) {
	t.Parallel()
	for _, balancer := range []string{"nginx", "HAProxy"} {
		t.Run(balancer, func(t *testing.T) {
			s := newSite(t, 0)
			s.startBalancer(balancer, configOf(t, balancer))
			_, room := s.forwarded() // its owner survives

			// Just after its start, HAProxy drops a server at the first failed check, which would hide the fault.
			time.Sleep(3 * time.Second)
			s.silence(2)

			// All requests start at once, so a third of them go to the silent host before any health check notices it.
			ctx := testutil.Within(t, 15*time.Second)
			var clients sync.WaitGroup
			for range 12 {
				clients.Go(func() {
					const body = "must survive the retry"
					r := s.newRequest("POST", s.front, room, "", strings.NewReader(body))
					if got := s.send(r.WithContext(ctx)); got.code != http.StatusOK || got.Bytes != int64(len(body)) {
						t.Errorf("%s: %d %s", r.URL, got.code, got.text)
					}
				})
			}
			clients.Wait()
		})
	}
}

// silence kills a node, and gives its HTTP port to a socket whose filter drops every packet, even a SYN.
func (s *site) silence(i int) {
	s.Helper()
	s.nodes[i].Kill()

	dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: 0}}
	silent := net.ListenConfig{Control: func(_, _ string, conn syscall.RawConn) error {
		return conn.Control(func(fd uintptr) {
			testutil.Must(s, unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll))
		})
	}}
	silent.SetMultipathTCP(false) // such sockets take no filter
	listener, err := silent.Listen(s.Context(), "tcp", s.configs[i].HTTP)
	testutil.Must(s, err)
	s.Cleanup(func() { listener.Close() })
}
