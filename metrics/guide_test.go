package metrics_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	client "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/libcluster-go/cluster/metrics"
)

// observe has the code of docs/operating.md.
func observe(sup *cluster.Supervisor, admin *http.ServeMux) error {
	exporter, err := prometheus.New() // go.opentelemetry.io/otel/exporters/prometheus
	if err != nil {
		return err
	}
	provider := metric.NewMeterProvider(metric.WithReader(exporter)) // go.opentelemetry.io/otel/sdk/metric
	if err := metrics.Start(sup, provider); err != nil {
		return err
	}
	admin.Handle("/metrics", promhttp.Handler()) // github.com/prometheus/client_golang/prometheus/promhttp
	return nil
}

func TestCodeOfTheGuide(t *testing.T) {
	registry := client.NewRegistry() // the default one would keep the exporter of an earlier run
	client.DefaultRegisterer, client.DefaultGatherer = registry, registry

	admin := http.NewServeMux()
	if err := observe(clustertest.Start(t, 2, clustertest.Options{}).Node(0).Supervisor, admin); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(admin)
	defer server.Close()
	scrape(t, server.URL+"/metrics", []string{`cluster_link_count\S* 1`})
}
