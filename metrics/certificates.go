package metrics

import (
	"errors"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/status"
	"go.opentelemetry.io/otel/metric"
)

// certificates holds the instruments that report on the certificates of this node's peers.
type certificates struct {
	timeLeft, lifetime metric.Float64ObservableGauge
}

func newCertificates(m metric.Meter) (c certificates, _ error) {
	unit, errs := metric.WithUnit("s"), make([]error, 2)
	c.timeLeft, errs[0] = m.Float64ObservableGauge("cluster.certificate.time_left", unit,
		metric.WithDescription("Time until the most urgent of the peers' certificates expires."))
	c.lifetime, errs[1] = m.Float64ObservableGauge("cluster.certificate.lifetime", unit,
		metric.WithDescription("Whole lifetime of the most urgent of the peers' certificates."))
	return c, errors.Join(errs...)
}

// observe reports the certificate that expires first. Those in the last tenth of their lives take precedence, so that
// a peer with short-lived certificates hides no other.
func (c certificates) observe(o metric.Observer, links []status.Link) {
	links = slices.DeleteFunc(slices.Clone(links), func(l status.Link) bool { return l.NotAfter.IsZero() })
	if len(links) == 0 {
		return
	}
	slices.SortFunc(links, func(a, b status.Link) int { return a.NotAfter.Compare(b.NotAfter) })

	urgent := links[0]
	if i := slices.IndexFunc(links, inLastTenth); i >= 0 {
		urgent = links[i]
	}
	o.ObserveFloat64(c.timeLeft, time.Until(urgent.NotAfter).Seconds())
	o.ObserveFloat64(c.lifetime, urgent.NotAfter.Sub(urgent.NotBefore).Seconds())
}

func inLastTenth(l status.Link) bool { return time.Until(l.NotAfter) < l.NotAfter.Sub(l.NotBefore)/10 }
