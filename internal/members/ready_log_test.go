package members_test

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/transport"
)

// A reasonWatcher is a log handler that notes whether a record has had the wanted reason.
type reasonWatcher struct {
	want string
	seen atomic.Bool
}

func (w *reasonWatcher) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelInfo }
func (w *reasonWatcher) WithAttrs([]slog.Attr) slog.Handler           { return w }
func (w *reasonWatcher) WithGroup(string) slog.Handler                { return w }

func (w *reasonWatcher) Handle(_ context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if a.Key == "reason" && a.Value.String() == w.want {
			w.seen.Store(true)
		}
	}
	return nil
}

func TestLogSaysWhyANodeIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &reasonWatcher{want: string(transport.HeldBack)}
		c := clustertest.Start(t, 2, clustertest.Options{Supervisor: []cluster.Option{cluster.WithLogger(slog.New(w))}})
		time.Sleep(time.Minute)
		if w.seen.Load() {
			t.Fatalf("the reason %s was logged too early", w.want)
		}

		c.Node(0).SetReady(false)
		time.Sleep(time.Minute)
		if !w.seen.Load() {
			t.Errorf("no record has the reason %s", w.want)
		}
	})
}
