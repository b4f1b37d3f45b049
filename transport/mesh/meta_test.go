package mesh

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/linkstate"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// metaOf returns other's metadata as m sees it.
func metaOf(m, other *control) map[string]string {
	for _, p := range m.Peers() {
		if p.Node == other.Self() {
			return p.Meta
		}
	}
	return nil
}

// A linked peer gets one event for several calls. A peer that links later sees the metadata from
// the start.
func TestSetMetaReachesPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		a := net.listen(t, 0, func(c *Config) { c.Meta = map[string]string{"zone": "z1", "v": "0"} })
		b := net.listen(t, 1, nil)
		connect(t, a, b)
		events := b.Events(t.Context())
		<-events // the snapshot
		time.Sleep(time.Minute)
		changes := func() (metas []map[string]string) {
			synctest.Wait()
			for len(events) > 0 {
				if e, ok := (<-events).(PeerChanged); ok {
					metas = append(metas, e.Peer.Meta)
				}
			}
			return metas
		}

		var last map[string]string
		for i := range 100 {
			last = map[string]string{"v": fmt.Sprint(i)}
			must(t, a.SetMeta(last))
		}
		kept := maps.Clone(last)
		last["v"] = "modified after SetMeta"
		time.Sleep(linkstate.MaxDelay)
		if got := changes(); len(got) != 1 || !maps.Equal(got[0], kept) || !maps.Equal(metaOf(b, a), kept) {
			t.Errorf("got changes %v and metadata %v, want one change to %v", got, metaOf(b, a), kept)
		}
		if s, ok := (<-b.Events(t.Context())).(Snapshot); !ok || !maps.Equal(s.Peers[0].Meta, kept) {
			t.Errorf("got snapshot %+v, want metadata %v", s, kept)
		}

		must(t, a.SetMeta(kept))
		time.Sleep(linkstate.MaxDelay)
		if got := changes(); len(got) > 0 {
			t.Errorf("after setting the same metadata: got changes %v, want none", got)
		}
		c := net.listen(t, 2, nil)
		laterEvents := c.Events(t.Context())
		<-laterEvents
		connect(t, c, a)
		if up, ok := (<-laterEvents).(PeerUp); !ok || !maps.Equal(up.Peer.Meta, kept) {
			t.Errorf("a later peer got %+v, want PeerUp with metadata %v", up, kept)
		}

		must(t, a.SetMeta(nil))
		time.Sleep(linkstate.MaxDelay)
		if got := changes(); len(got) != 1 || len(got[0]) > 0 {
			t.Errorf("after SetMeta(nil): got changes %v, want one to empty metadata", got)
		}
	})
}

func TestSetMetaErrors(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name string
		meta map[string]string
		ok   bool
	}{
		{"at the limit", map[string]string{"k": strings.Repeat("v", wire.MaxMeta-5)}, true},
		{"one byte more", map[string]string{"k": strings.Repeat("v", wire.MaxMeta-4)}, false},
		{"many pairs", pairs(wire.MaxMeta/9 + 1), false},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			before := map[string]string{"v": "before"}
			a := listen(t, func(c *Config) { c.Meta = before })
			b := listen(t, nil)
			err := a.SetMeta(tt.meta)
			if (err == nil) != tt.ok {
				t.Errorf("SetMeta: got %v, want success: %v", err, tt.ok)
			}

			want := tt.meta
			if !tt.ok {
				want = before
			}
			connect(t, b, a)
			if got := metaOf(b, a); !maps.Equal(got, want) {
				t.Errorf("the peer sees the wrong metadata: got %d pairs, want %d", len(got), len(want))
			}

			must(t, a.Close())
			if err := a.SetMeta(nil); !errors.Is(err, ErrClosed) {
				t.Errorf("after Close: got %v, want ErrClosed", err)
			}
		})
	}
}

// pairs returns metadata with n pairs, each of which counts as 9 bytes.
func pairs(n int) map[string]string {
	meta := map[string]string{}
	for i := range n {
		meta[fmt.Sprintf("%05d", i)] = ""
	}
	return meta
}

// The metadata changes while nodes dial in both directions. In the end, every peer has the latest
// version.
func TestSetMetaRacesWithLinks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		a := net.listen(t, 0, nil)
		var others []*control
		var racing sync.WaitGroup
		for i := range 40 {
			b := net.listen(t, i+1, nil)
			others = append(others, b)
			racing.Go(func() {
				for j := range 3 {
					from, to := a, b
					if (i+j)%2 == 0 {
						from, to = b, a
					}
					if err := dialAt(t.Context(), from, to.Self().Addr()); err != nil {
						t.Error(err)
					}
				}
			})

			racing.Go(func() {
				if err := a.SetMeta(map[string]string{"v": fmt.Sprint(i)}); err != nil {
					t.Error(err)
				}
			})
			if i%5 == 0 {
				synctest.Wait()
			}
		}
		racing.Wait()
		time.Sleep(2 * linkstate.MaxDelay)
		synctest.Wait()
		last := a.self.Load().Meta
		for _, b := range others {
			if got := metaOf(b, a); !maps.Equal(got, last) {
				t.Errorf("%s sees %v, want %v", b.Self(), got, last)
			}
		}
	})
}

// The metadata changes after the hello is encoded, but before there is a link to announce it on.
func TestSetMetaDuringAHandshake(t *testing.T) {
	tests := []struct {
		name  string
		hello wire.Type // the frame that carries a's metadata
	}{
		{"dialler", wire.TypeHello},
		{"acceptor", wire.TypeAnswer},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fake := newFakeNet()
				var a *control
				changeMeta := func(b []byte) {
					if wire.Type(b[0]) != tt.hello {
						return
					}
					if err := a.SetMeta(map[string]string{"v": "new"}); err != nil {
						t.Error(err)
					}
					time.Sleep(2 * linkstate.MaxDelay) // until the change has been announced
				}

				var err error
				a, err = listenOn(fake.host(hostIP(0)).withWriteHook(changeMeta), quiet(Config{
					Insecure: true, Bind: "10.0.0.0:4370", Meta: map[string]string{"v": "old"},
				}))
				must(t, err)
				defer a.Close()
				b := fake.listen(t, 1, withoutTLS)
				from, to := a, b
				if tt.hello == wire.TypeAnswer {
					from, to = b, a
				}
				connect(t, from, to)
				time.Sleep(2 * linkstate.MaxDelay)
				if got := metaOf(b, a); got["v"] != "new" {
					t.Errorf("the peer sees %v, want v=new", got)
				}
			})
		})
	}
}

// withWriteHook returns a network whose connections pass their data to a hook before each write.
func (n network) withWriteHook(before func([]byte)) network {
	return network{
		machine: n.machine,
		listen: func(ctx context.Context, addr string) (net.Listener, error) {
			l, err := n.listen(ctx, addr)
			return hookedListener{l, before}, err
		},
		dial: func(ctx context.Context, addr string, _ bool) (net.Conn, error) {
			c, err := n.dial(ctx, addr, false)
			return hookedConn{c, before}, err
		},
	}
}

type hookedListener struct {
	net.Listener
	before func([]byte)
}

func (l hookedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return hookedConn{c, l.before}, err
}

type hookedConn struct {
	net.Conn
	before func([]byte)
}

func (c hookedConn) Write(b []byte) (int, error) {
	c.before(b)
	return c.Conn.Write(b)
}
