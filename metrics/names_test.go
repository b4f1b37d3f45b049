package metrics_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"unicode/utf8"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/libcluster-go/cluster/metrics"
)

const latin1 = "caf\xe9" // as in the path /caf%E9

func TestNoNameFailsAScrape(t *testing.T) {
	provider, url := export(t)
	err := metrics.ReportStatus(provider, status.Status{
		Cluster:    latin1,
		Members:    []transport.Member{{State: transport.Ready, Roles: []string{latin1}}},
		Singletons: []status.Singleton{{Name: latin1, Candidates: 1}, {Name: "caf\xe8", Candidates: 2}},
		Routes:     []status.Route{{Pattern: "/" + latin1}},
	})
	if err != nil {
		t.Fatal(err)
	}
	scrape(t, url, []string{
		`cluster_role_ready_count\{.*cluster_role=".*xe9.*"\} 1`,
		`cluster_singleton_candidates\{.*cluster_singleton=".*xe9.*"\} 1`,
		`cluster_singleton_candidates\{.*cluster_singleton=".*xe8.*"\} 2`,
	})
}

// The strings of OTLP must be valid UTF-8.
func TestSpansHaveValidText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, recorder := clustertest.Start(t, 1, clustertest.Options{}).Node(0).Mesh(), tracetest.NewSpanRecorder()
		metrics.Trace(m, sdk.NewTracerProvider(sdk.WithSpanProcessor(recorder)))
		refuse := func(context.Context, mesh.Message) ([]byte, error) {
			return nil, fmt.Errorf("%s: %w", latin1, mesh.ErrorCode(latin1))
		}
		if err := errors.Join(m.Respond(latin1, refuse), m.Publish(t.Context(), latin1, nil)); err != nil {
			t.Fatal(err)
		}
		_, _ = m.Request(t.Context(), m.Self(), latin1, nil)
		synctest.Wait()

		if n := len(recorder.Ended()); n != 3 {
			t.Errorf("got %d spans; want 3", n)
		}
		for _, span := range recorder.Ended() {
			text := span.Name() + " " + span.Status().Description
			for _, a := range span.Attributes() {
				text += " " + a.Value.AsString()
			}
			if !utf8.ValidString(text) {
				t.Errorf("a span has the text %q", text)
			}
		}
	})
}
