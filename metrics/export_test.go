package metrics

import (
	"context"

	"github.com/libcluster-go/cluster/status"
	"go.opentelemetry.io/otel/metric"
)

// ReportTraffic reports fixed counts, because a real mesh can't be made to count a different number of each.
func ReportTraffic(provider metric.MeterProvider, counts status.Traffic) error {
	meter := provider.Meter("test")
	t, err := newTraffic(meter)
	if err != nil {
		return err
	}
	_, err = meter.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		t.observe(o, counts)
		return nil
	}, t.messages, t.requests, t.waits, t.drops, t.gaps, t.subscriptions, t.lag)
	return err
}
