package cluster_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/test/inside"
)

// The rules about user code, stopping and logging.

func TestRule08_StopEndsEverythingAndKeepsLinks(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.net.Hang("hangs:1")
		src := w.startPlain()
		events := w.sup.Events(w.Context())
		src.report(list("a:1", "hangs:1"))
		began := time.Now()
		w.sup.Stop()
		w.sup.Stop()
		for range 2 {
			must(w, w.sup.Wait())
		}
		if took := time.Since(began); took > 0 {
			w.Errorf("stopping took %s", took)
		}
		for range events { // ends
		}
		src.drop()
		time.Sleep(time.Hour)
		w.wantLinked("a late answer does nothing", "a:1")
		if err := w.sup.SetTopology(cluster.Topology{Name: "late", Strategy: src}); !errors.Is(err, cluster.ErrStopped) {
			w.Errorf("SetTopology: %v", err)
		}
		if err := w.sup.RemoveTopology("test"); !errors.Is(err, cluster.ErrStopped) {
			w.Errorf("RemoveTopology: %v", err)
		}
	})
}

func TestRule08_WaitNamesWhatIsStuck(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		release := make(chan struct{})
		f := &functions{before: func(op string) error {
			if op == "Connect" {
				<-release
			}
			return nil
		}}
		stuck := runFunc(func(_ context.Context, d cluster.Discovery) error {
			d.Report(list("a:1"))
			<-release
			return nil
		})
		sup, err := cluster.Start(w.Context(), []cluster.Topology{f.topology("web", stuck)}, inside.WithTransport(w.me))
		must(w, err)
		time.Sleep(time.Second)
		sup.Stop()
		err = sup.Wait()
		for _, want := range []string{`"web"`, "Connect(a:1)"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				w.Errorf("Wait returns %v, want it to name %q", err, want)
			}
		}
		close(release)
	})
}

// A reentrant is a transport and a strategy that calls the supervisor from each of its methods.
type reentrant struct {
	contract.Transport
	*source

	ask func(what string)
}

func (n *reentrant) Self() cluster.Node {
	n.ask("Self")
	return n.Transport.Self()
}

func (n *reentrant) Snapshot() contract.Snapshot {
	n.ask("Snapshot")
	return n.Transport.Snapshot()
}

func (n *reentrant) Validate() error {
	n.ask("Validate")
	return nil
}

func (n *reentrant) Connect(ctx context.Context, to cluster.Node) error {
	n.ask("Connect")
	if err := n.Transport.Connect(ctx, to); err != nil {
		return reentrantError{err, n}
	}
	return nil
}

func (n *reentrant) Disconnect(ctx context.Context, from cluster.Node) error {
	n.ask("Disconnect")
	return n.Transport.Disconnect(ctx, from)
}

func (n *reentrant) Run(ctx context.Context, d cluster.Discovery) error {
	n.ask("Run")
	return n.source.Run(ctx, d)
}

type reentrantError struct {
	error
	reentrant *reentrant
}

func (e reentrantError) Error() string { e.reentrant.ask("Error"); return e.error.Error() }
func (e reentrantError) Is(error) bool { e.reentrant.ask("Is"); return false }

// A reentrantHandler is a log handler that does the same.
type reentrantHandler struct {
	slog.Handler
	reentrant *reentrant
}

func (h reentrantHandler) Enabled(context.Context, slog.Level) bool { return true }
func (h reentrantHandler) WithAttrs([]slog.Attr) slog.Handler       { return h }
func (h reentrantHandler) Handle(context.Context, slog.Record) error {
	h.reentrant.ask("Handle")
	return nil
}

func TestRule08_WaitNamesAStuckLoggerAndList(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		release := make(chan struct{})
		defer close(release)
		f := &functions{before: func(string) error { <-release; return nil }}
		log := slog.New(slog.NewTextHandler(writerFunc(func() { <-release }), nil))
		sup, err := cluster.Start(w.Context(), []cluster.Topology{f.topology("test", polls(failure()))}, cluster.WithLogger(log))
		must(w, err)
		synctest.Wait()

		sup.Stop()
		wantLines(w.T, sup.Wait(), []string{"logger"})
		wantLines(w.T, sup.Wait(), []string{"ListNodes"})
	})
}

func TestRule08_StopFromAStrategy(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.start(nil)
		w.set(cluster.Topology{Name: "test", Strategy: runFunc(func(context.Context, cluster.Discovery) error {
			w.sup.Stop()
			return nil
		})})
		must(w, w.sup.Wait())
	})
}
