package rules_test

import (
	"context"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
)

func TestRule02_ADropDuringADialSparesALaterNodeAtThatAddress(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		src := w.startOne(cluster.WithTransport(&dialRecorder{Transport: w.me, delay: time.Second}))
		w.join("b:1")
		src.report(list("b:1"))
		time.Sleep(time.Minute)
		src.report(list("a:1", "b:1"), gone("a:1"))
		time.Sleep(time.Hour)

		w.join("a:1")
		w.link("a:1", "me:1")
		time.Sleep(time.Minute)
		w.wantLinked("a new node has the address", "a:1", "b:1")
	})
}

// A deadHost is a transport whose dials of 10.0.0.1:1 get no answer.
type deadHost struct{ cluster.Transport }

func (d deadHost) Connect(ctx context.Context, n cluster.Node) error {
	if n == "10.0.0.1:1" {
		<-ctx.Done()
		return ctx.Err()
	}
	return d.Transport.Connect(ctx, n)
}

// Reported makes it a transport.Reporter, like the mesh.
func (deadHost) Reported() []transport.Link { return nil }

// Kubernetes may give a dead pod's address to a new one before a dial of the old one times out.
func TestRule02_ADropEndsADialThatHangs(t *testing.T) {
	inWorld(t, nodes("b:1"), func(w *world) {
		src := w.startOne(cluster.WithTransport(deadHost{w.me}))
		src.report(list("10.0.0.1:1", "b:1"))
		time.Sleep(time.Second)
		events := w.sup.Events(w.Context())
		src.report(gone("10.0.0.1:1"))
		time.Sleep(time.Second)
		w.wantEvents("the dial hasn't failed", events, cluster.CurrentLinks{Nodes: nodes("b:1")})

		w.join("10.0.0.1:1")
		w.link("10.0.0.1:1", "me:1")
		time.Sleep(time.Minute)
		w.wantLinked("a new node has the address", "10.0.0.1:1", "b:1")
	})
}

func TestAFinishedStrategyDoesNotAdoptTheNodesOfTheOldOne(t *testing.T) {
	t.Parallel()
	for name, seeds := range map[string][]cluster.Node{"with hints": nodes("seed:1"), "without an answer": nil} {
		runInWorld(t, name, nodes("a:1"), func(w *world) {
			w.startOne().report(list("a:1", "down:1", "seed:1"))
			w.apply(cluster.Topology{Name: "test", Strategy: runFunc(func(_ context.Context, d cluster.Discovery) error {
				if seeds != nil {
					d.Report(hint(seeds...))
				}
				return nil
			})})

			time.Sleep(2 * hintTTL)
			w.wantLinked("a hint lasts while it is linked", "a:1")
			w.wantExplained("down:1", "is unknown")
			for _, n := range seeds {
				w.wantExplained(n, "has listed")
			}

			w.join("seed:1")
			must(w, w.converged(time.Minute))
		})
	}
}
