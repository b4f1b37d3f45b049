package transporttest

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/suite"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/memory"
)

// A wrong transport has replaceable methods, so that a test can inject a mistake.
type wrong struct {
	*memory.Transport

	connect    func(context.Context, transport.Node) error
	disconnect func(context.Context, transport.Node) error
	links      func() []transport.Link
	changed    func(context.Context) <-chan struct{}
	reported   func() []transport.Link
	departed   func(transport.Node) bool
}

func (w *wrong) Connect(ctx context.Context, n transport.Node) error    { return w.connect(ctx, n) }
func (w *wrong) Disconnect(ctx context.Context, n transport.Node) error { return w.disconnect(ctx, n) }
func (w *wrong) Links() []transport.Link                                { return w.links() }
func (w *wrong) Changed(ctx context.Context) <-chan struct{}            { return w.changed(ctx) }
func (w *wrong) Reported() []transport.Link                             { return w.reported() }
func (w *wrong) Departed(n transport.Node) bool                         { return w.departed(n) }

// faultyNetwork makes a network whose nodes all make the same mistake.
func faultyNetwork(t testing.TB, mistake func(*wrong, *memory.Network)) Network {
	t.Helper()
	net := memory.New()
	net.Name("alias:1", "node1:1")
	net.Name("partial:1", "node1:1", "down:1")
	net.Name("unresolved:1")
	net.Hang("silent:1")
	start := func(i int) (transport.Transport, func()) {
		n, err := net.Join(transport.Node(fmt.Sprintf("node%d:1", i)))
		if err != nil {
			t.Fatal(err)
		}
		w := &wrong{n, n.Connect, n.Disconnect, n.Links, n.Changed, n.Reported, n.Departed}
		mistake(w, net)
		return w, func() { _ = n.Close() }
	}
	return Network{start, func() { net.Transport("node1:1").Crash() }, "alias:1", "partial:1", "unresolved:1", "silent:1"}
}

// change makes Links return something else.
func change(w *wrong, f func(links []transport.Link) []transport.Link) {
	w.links = func() []transport.Link { return f(w.Transport.Links()) }
}

// TestMistakes checks that each rule is broken by a transport that doesn't follow it.
func TestMistakes(t *testing.T) {
	var dialling atomic.Int32
	broken := map[string]bool{}
	for _, tt := range []struct {
		name    string
		breaks  []string
		mistake func(w *wrong, net *memory.Network)
	}{
		{"Links has this node", []string{"Connect links both nodes once"}, func(w *wrong, _ *memory.Network) {
			change(w, func(l []transport.Link) []transport.Link {
				return append(l, transport.Link{Node: w.Self(), Since: time.Now()})
			})
		}},
		{"both give up if both dial", []string{"nodes that dial each other have one link"}, func(w *wrong, _ *memory.Network) {
			w.connect = func(ctx context.Context, n transport.Node) error {
				dialling.Add(1)
				time.Sleep(time.Second)
				if dialling.Load() > 1 {
					return transport.ErrUnwanted
				}
				return w.Transport.Connect(ctx, n)
			}
		}},
		{"errors are swallowed", []string{
			"Connect to this node wraps ErrSelf", "Connect to an unresolvable name wraps ErrUnresolved",
			"Connect to a name that is partly down wraps ErrPartial",
		}, func(w *wrong, _ *memory.Network) {
			w.connect = func(ctx context.Context, n transport.Node) error { _ = w.Transport.Connect(ctx, n); return nil }
		}},
		{"Connect ignores its context", []string{"Connect returns when its context is done"}, func(w *wrong, _ *memory.Network) {
			w.connect = func(_ context.Context, n transport.Node) error {
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				defer cancel()
				return w.Transport.Connect(ctx, n)
			}
		}},
		{"Links has neither Names nor Instance", []string{
			"Connect adds another name to Names", "a peer that restarts has another Instance",
		}, func(w *wrong, _ *memory.Network) {
			change(w, func(links []transport.Link) []transport.Link {
				for i := range links {
					links[i].Names, links[i].Instance = nil, ""
				}
				return links
			})
		}},
		{"Disconnect does nothing", []string{"Disconnect ends the link if there is one"}, func(w *wrong, _ *memory.Network) {
			w.disconnect = func(context.Context, transport.Node) error { return nil }
		}},
		{"the peer may link again", []string{"Disconnect holds until Connect"}, func(w *wrong, net *memory.Network) {
			w.disconnect = func(_ context.Context, n transport.Node) error { net.Break(w.Self(), n); return nil }
		}},
		{"the address stays refused", []string{
			"Disconnect holds until the peer restarts", "Connect by another name undoes Disconnect",
		}, func(w *wrong, net *memory.Network) {
			w.disconnect = func(_ context.Context, n transport.Node) error { net.Cut(w.Self(), n); return nil }
		}},
		{"Links keeps lost links", []string{"a peer that stops disappears"}, func(w *wrong, _ *memory.Network) {
			var ever []transport.Link
			change(w, func(l []transport.Link) []transport.Link {
				if len(l) > 0 {
					ever = slices.Clone(l)
				}
				return slices.Clone(ever)
			})
		}},
		{"a crash counts as a departure", []string{"a peer that crashes disappears"}, func(w *wrong, _ *memory.Network) {
			w.departed = func(transport.Node) bool { return true }
		}},
		{"there is one channel for all", []string{"Changed serves several channels"}, func(w *wrong, _ *memory.Network) {
			ch := w.Transport.Changed(context.Background())
			w.changed = func(context.Context) <-chan struct{} { return ch }
		}},
		{"Reported is Links", []string{"Reported has the links of linked nodes"}, func(w *wrong, _ *memory.Network) {
			w.reported = w.Transport.Links
		}},
	} {
		for _, r := range rules(Cannot{}) {
			if slices.Contains(tt.breaks, r.name) {
				broken[r.name] = true
				t.Run(tt.name+"/"+r.name, func(t *testing.T) {
					failure := suite.Failure(t, func(t testing.TB) {
						t.Helper()
						r.verify(t, Harness{New: func(t testing.TB) Network { t.Helper(); return faultyNetwork(t, tt.mistake) }})
					})
					if failure == "" {
						t.Error("the suite doesn't notice")
					}
				})
			}
		}
	}
	for _, r := range rules(Cannot{}) {
		if !broken[r.name] {
			t.Errorf("no mistake breaks the rule %q", r.name)
		}
	}
}
