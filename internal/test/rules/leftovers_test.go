package rules_test

import (
	"context"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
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
