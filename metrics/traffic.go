package metrics

import (
	"errors"

	"github.com/libcluster-go/cluster/status"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

const (
	directionKey = attribute.Key("cluster.direction")
	dropKey      = attribute.Key("cluster.drop.cause")
)

// traffic holds the instruments that report the counts of a [status.Traffic].
type traffic struct {
	messages, requests, waits, drops, gaps metric.Int64ObservableCounter
	subscriptions                          metric.Int64ObservableUpDownCounter
	lag                                    metric.Float64ObservableGauge
}

func newTraffic(m metric.Meter) (traffic, error) {
	var errs error
	counter := func(name, unit, description string) metric.Int64ObservableCounter {
		c, err := m.Int64ObservableCounter(name, metric.WithUnit(unit), metric.WithDescription(description))
		errs = errors.Join(errs, err)
		return c
	}

	t := traffic{
		messages: counter("cluster.messages", "{message}", "One-way messages."),
		requests: counter("cluster.requests", "{request}", "Requests."),
		waits:    counter("cluster.send.waits", "{wait}", "Times that a sender waited for a handler or the network."),
		drops:    counter("cluster.message.drops", "{message}", "Messages that reached no handler."),
		gaps:     counter("cluster.subscription.gaps", "{gap}", "Notices to subscribers that messages may be missing."),
	}
	var countErr, lagErr error
	t.subscriptions, countErr = m.Int64ObservableUpDownCounter("cluster.subscription.count",
		metric.WithUnit("{subscription}"), metric.WithDescription("Subscriptions to topics on this node."))
	t.lag, lagErr = m.Float64ObservableGauge("cluster.subscription.lag",
		metric.WithUnit("s"), metric.WithDescription("How long the oldest message has been waiting for a subscriber."))
	return t, errors.Join(errs, countErr, lagErr)
}

func (t traffic) observe(o metric.Observer, counts status.Traffic) {
	sent := metric.WithAttributes(directionKey.String("sent"))
	received := metric.WithAttributes(directionKey.String("received"))
	o.ObserveInt64(t.messages, counts.Sent, sent)
	o.ObserveInt64(t.messages, counts.Received, received)
	o.ObserveInt64(t.requests, counts.RequestsSent, sent)
	o.ObserveInt64(t.requests, counts.RequestsReceived, received)
	o.ObserveInt64(t.waits, counts.Waits)
	o.ObserveInt64(t.gaps, counts.Gaps)
	o.ObserveInt64(t.subscriptions, int64(counts.Subscriptions))
	o.ObserveFloat64(t.lag, counts.Lag.Seconds())

	o.ObserveInt64(t.drops, counts.Unsent, metric.WithAttributes(dropKey.String("unsent")))
	o.ObserveInt64(t.drops, counts.Unhandled, metric.WithAttributes(dropKey.String("unhandled")))
	o.ObserveInt64(t.drops, counts.Dropped, metric.WithAttributes(dropKey.String("dropped")))
}
