package mesh_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestUnsubscribeWaitsForTheRunningCall(t *testing.T) {
	for call, want := range map[time.Duration]time.Duration{time.Second: time.Second, 6 * time.Second: 5 * time.Second} {
		var log testutil.Buffer
		run(t, mesh.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, func(w *world) {
			var unsubscribe func()
			called := make(chan struct{})
			unsubscribe = testutil.MustGet(w.b.Subscribe("t", mesh.Subscriber{Message: func(context.Context, mesh.Message) {
				unsubscribe() // doesn't wait for itself
				close(called)
				time.Sleep(call)
			}}))
			w.began = time.Now()
			testutil.Must(w, w.b.Publish(w.Context(), "t", nil))
			<-called
			unsubscribe()
			w.wantElapsed(want, want+time.Second/2)
		})
		if warned := strings.Contains(log.String(), "still running after unsubscribe"); warned != (call > want) {
			t.Errorf("with a call of %s, the log has %q", call, &log)
		}
	}
}
