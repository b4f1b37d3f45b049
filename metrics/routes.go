package metrics

import (
	"github.com/libcluster-go/cluster/status"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

const (
	routeKey   = attribute.Key("cluster.route") // the metric attribute for a web.Route's pattern
	outcomeKey = attribute.Key("cluster.route.outcome")
)

func (i *instruments) observeRoutes(o metric.Observer, routes []status.Route) {
	for _, r := range routes {
		counts := map[string]int64{"local": r.Local, "forwarded": r.Forwarded, "empty_key": r.EmptyKey, "failed": r.Failed}
		for outcome, n := range counts {
			o.ObserveInt64(i.routed, n, metric.WithAttributes(routeKey.String(r.Pattern), outcomeKey.String(outcome)))
		}
	}
}
