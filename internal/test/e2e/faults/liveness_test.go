//go:build linux

package faults_test

import (
	"os"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

// These tests check on real sockets that only DownAfter ends a link. With CLUSTER_FULL=1 they take three minutes, if
// -parallel lets them all run at once.

const idleStreams = 3 // from each node to each other

// startFour starts four nodes. Nodes 0 and 1 keep each other busy, node 2 sends to node 0, and the other four links are
// idle. All pairs have idle streams.
func startFour(t *testing.T, downAfter time.Duration, setup string) *world {
	t.Helper()
	w := newWorld(t, 4, testnode.Config{DownAfter: downAfter, IdleStreams: idleStreams}, setup)
	for i, to := range []string{w.addresses[1], w.addresses[0], w.addresses[0], ""} {
		w.Config.LoadTo = to
		w.Start(i)
	}
	w.Await("all links and streams", func(r testnode.Report) bool { return r.Opened == 3*idleStreams }, w.All()...)
	time.Sleep(time.Second) // the traffic gets going
	return w
}

func (w *world) repeatOutages() {
	w.Outage(5 * time.Second)
	more := testutil.Repeat(0, 10, 24)
	for i := range more {
		time.Sleep(6*time.Second + time.Duration(3120*i/more)*time.Millisecond) // all phases of the heartbeat
		w.Outage(5 * time.Second)
	}
}

// wantNothingLost checks all links and streams, once a fault's last effects have had time to show.
func (w *world) wantNothingLost() {
	w.T.Helper()
	time.Sleep(8 * time.Second)
	for _, n := range w.Nodes {
		n.Signal(testnode.GoAhead)
	}
	w.Await("an echo on each idle stream", func(r testnode.Report) bool { return r.Checked == 3*idleStreams }, w.All()...)

	for i, n := range w.Nodes {
		if r := n.Report(); len(r.Lost) > 0 || len(r.Failed) > 0 || r.Wrong != "" {
			w.T.Errorf("node %d lost links at %v; failures: %q %s", i, r.FirstLost, r.Failed, r.Wrong)
		}
	}
}

// Each packet is lost on its own. With segmentation offload, the bridge would drop 20 packets at once. Such bursts
// occasionally end a link; see "Unusual networks" in docs/limits.md.
func TestPacketLoss(t *testing.T) {
	t.Parallel()
	w := startFour(t, 0, singlePackets)

	w.Lose(5, w.Hosts...)
	time.Sleep(testutil.Repeat(12*time.Second, 2*time.Minute, 5*time.Minute))
	w.Heal(w.Hosts...)
	w.wantNothingLost()
}

func TestOutagesOfFiveSeconds(t *testing.T) {
	t.Parallel()
	w := startFour(t, 0, "")

	w.repeatOutages()
	w.wantNothingLost()
}

// With a timeout of 260 ms instead of 200, TCP's fifth retransmission would be too late for a ping.
func TestOutageWithSlowRetransmission(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat("/proc/sys/net/ipv4/tcp_rto_max_ms"); err != nil {
		t.Skip("kernels before Linux 6.15 can't limit the pause between retransmissions")
	}
	w := startFour(t, 0, "ip route replace 10.77.0.0/24 dev eth0 rto_min 260ms")

	time.Sleep(time.Second) // until the first pings are due
	w.repeatOutages()
	w.wantNothingLost()
}

func TestFrozenPeer(t *testing.T) {
	t.Parallel()
	w := startFour(t, 0, "")

	for range testutil.Scale(1, 10) {
		time.Sleep(3300 * time.Millisecond)
		w.Freeze(0)
		time.Sleep(7 * time.Second)
		w.Thaw(0)
	}
	w.wantNothingLost()
}

func TestLongerDownAfter(t *testing.T) {
	t.Parallel()
	w := startFour(t, time.Minute, "")

	w.Outage(testutil.Scale(12*time.Second, 20*time.Second))
	time.Sleep(testutil.Scale(0, 40*time.Second)) // until DownAfter has passed
	w.wantNothingLost()
}

func TestCutIsNoticed(t *testing.T) {
	t.Parallel()
	w := startFour(t, 0, "")

	w.Cut(w.Hosts...)
	cut := time.Now()
	check(t, "until it was noticed", w.awaitLosses(cut, pairs(4)).Sub(cut), 11*time.Second)
}
