package link

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/auth"
	"github.com/libcluster-go/cluster/transport/mesh/internal/flow"
	"github.com/libcluster-go/cluster/transport/mesh/internal/inbox"
	"github.com/libcluster-go/cluster/transport/mesh/internal/socket"
	"github.com/libcluster-go/cluster/transport/mesh/internal/tasks"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// Silence is counted in ticks, so a suspension doesn't add to it. A pong resets it.
func TestSuspensionIsNotSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		raw := socket.NewConn(t.Context(), ours)
		o := &Options{Flow: flow.Options{Tasks: tasks.New()}, Inbox: inbox.NewServer(inbox.Options{})}
		l := New(o, &auth.Session{Conn: raw, Raw: raw, Dialled: true, Peer: &wire.Hello{}})
		wire.Read(theirs, 8) // the backlog
		go l.Read(nil)
		time.Sleep(time.Hour)
		if silence := l.Tick(time.Second, time.Second); silence != time.Second {
			t.Errorf("Tick = %s after a suspension, want 1s", silence)
		}

		_, ping, _ := wire.Read(theirs, 8)
		if alive, err := l.Probe(t.Context()); alive || err != nil {
			t.Errorf("Probe without an answer = %v, %v; want false, nil", alive, err)
		}
		theirs.Write(wire.Append(nil, wire.TypePong, ping))
		synctest.Wait()
		if silence := l.Tick(time.Second, time.Second); silence != 0 || l.RTT() != ProbeTimeout {
			t.Errorf("after the pong: got silence %s and RTT %s, want 0s and %s", silence, l.RTT(), ProbeTimeout)
		}
	})
}
