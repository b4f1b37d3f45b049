package clustertest

import (
	"crypto/tls"
	"testing"

	"github.com/libcluster-go/cluster/transport/mesh"
)

// tls.Config.Clone shares the certificates.
func TestPerNodeChangesOnlyItsOwnCertificate(t *testing.T) {
	options := Options{
		Mesh:    mesh.Config{TLS: &tls.Config{Certificates: make([]tls.Certificate, 1), MinVersion: tls.VersionTLS13}},
		PerNode: func(i int, o *Options) { o.Mesh.TLS.Certificates[0].Certificate = [][]byte{{byte(i)}} },
	}
	c := Cluster{options: func() Options { return options }}
	first := c.optionsOf(0)
	c.optionsOf(1)
	if got := first.Mesh.TLS.Certificates[0].Certificate[0][0]; got != 0 {
		t.Errorf("node 0 has the certificate of node %d", got)
	}
}
