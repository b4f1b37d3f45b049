package simnet

import (
	"io"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

func TestLossDelaysBytesUntilARetransmission(t *testing.T) {
	// After a loss at 0 s, the retransmissions are at 0.2, 0.6, 1.4, 3 and 5 s.
	for name, tt := range map[string]struct {
		data, acks bool // what is lost for 4 seconds
		want       [2]time.Duration
	}{
		"nothing":         {},
		"data":            {data: true, want: [2]time.Duration{5 * time.Second, 5 * time.Second}},
		"acknowledgments": {acks: true, want: [2]time.Duration{0, 5 * time.Second}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, a, b := New(), netip.MustParseAddrPort("10.0.0.1:1"), netip.MustParseAddrPort("10.0.0.2:1")
				from, to := n.Boot(a.Addr()).newConn(a, b, nil), n.Boot(b.Addr()).newConn(b, a, nil)
				from.peer, to.peer = to, from
				n.SetLoss(a.Addr(), b.Addr(), tt.data)
				n.SetLoss(b.Addr(), a.Addr(), tt.acks)
				time.AfterFunc(4*time.Second, n.Heal)

				began := time.Now()
				for i, want := range tt.want {
					_, _ = from.Write([]byte{0}) // checked by the read
					if _, err := io.ReadFull(to, []byte{0}); err != nil || time.Since(began) != want {
						t.Errorf("byte %d: got %v after %s, want it after %s", i, err, time.Since(began), want)
					}
				}
			})
		})
	}
}
