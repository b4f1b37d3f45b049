//go:build linux

package kubernetes_test

import (
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/clientcmd/api"
)

const (
	dual  = "dual"  // a service with IPv4 and IPv6, and with the port adminName
	early = "early" // a service with publishNotReadyAddresses
)

// populate creates pods without nodes: 0 and 1 are ready, 2 isn't, 3 is terminating, and
// 4 is ready in another space.
func (s *space) populate() (other *space) {
	s.Helper()
	both := corev1.IPFamilyPolicyRequireDualStack
	s.serve(dual, corev1.ServiceSpec{
		IPFamilyPolicy: &both,
		Ports:          []corev1.ServicePort{{Name: adminName, Port: adminPort, TargetPort: intstr.FromString(adminName)}},
	})
	s.serve(early, corev1.ServiceSpec{PublishNotReadyAddresses: true})
	for i, name := range names(4) {
		s.create(name, s.free[i])
		s.setReady(name, i != 2)
	}
	s.delete("web-3", 300)
	other = newSpaceFor(s.T, s.rig, s.T.Name()+", the other")
	other.create("web-4", s.free[4])
	other.setReady("web-4", true)
	return other
}

// at returns the nodes of the pods on these free hosts.
func (s *space) at(family func(*hosts.Host) netip.Addr, port uint16, free ...int) (nodes []cluster.Node) {
	for _, i := range free {
		nodes = append(nodes, cluster.Node(netip.AddrPortFrom(family(s.free[i]), port).String()))
	}
	return nodes
}

func ipv4(h *hosts.Host) netip.Addr { return h.IPv4 }
func ipv6(h *hosts.Host) netip.Addr { return h.IPv6 }

// testAnswers checks what the real controllers write for each source. The pods have no
// nodes.
func testAnswers(s *space) {
	other := s.populate()
	v4 := func(free ...int) []cluster.Node { return s.at(ipv4, port, free...) }
	v6 := func(free ...int) []cluster.Node { return s.at(ipv6, port, free...) }
	admin := func(free ...int) []cluster.Node { return s.at(ipv4, adminPort, free...) }
	const pods = "app=" + service
	both := []string{s.name, other.name}
	for _, tt := range []struct {
		name        string
		strategy    kubernetes.Strategy // in the namespace of s by default
		self        cluster.Node
		nodes, keep []cluster.Node
	}{
		{"slices", kubernetes.Strategy{Service: service}, "", v4(0, 1), v4(2, 3)},
		{"slices, with unready pods", kubernetes.Strategy{Service: service, IncludeNotReady: true}, "", v4(0, 1, 2), v4(3)},
		{"slices, with unready pods published", kubernetes.Strategy{Service: early}, "", v4(0, 1, 2), v4(3)},
		{"slices, port by name", kubernetes.Strategy{Service: dual, PortName: adminName}, "", admin(0, 1), admin(2, 3)},
		{"slices, IPv6 like this node", kubernetes.Strategy{Service: dual}, v6(0)[0], v6(0, 1), v6(2, 3)},
		{"slices, two namespaces", kubernetes.Strategy{Service: service, Namespaces: both}, "", v4(0, 1, 4), v4(2, 3)},
		{"slices, cached", kubernetes.Strategy{Service: service, UseCachedResources: true}, "", v4(0, 1), v4(2, 3)},

		{"pods", kubernetes.Strategy{Source: kubernetes.Pods, Selector: pods, PortName: adminName}, "", admin(0, 1), admin(2, 3)},
		{"pods, IPv6 like this node", kubernetes.Strategy{Source: kubernetes.Pods, Selector: pods}, v6(0)[0], v6(0, 1), v6(2, 3)},

		{"endpoints", kubernetes.Strategy{Source: kubernetes.Endpoints, Service: dual, PortName: adminName}, "", admin(0, 1), admin(2)},
		// Endpoints list terminating pods like ready ones here.
		{"endpoints, with unready pods published", kubernetes.Strategy{Source: kubernetes.Endpoints, Service: early}, "", v4(0, 1, 2, 3), nil},
	} {
		s.Run(tt.name, func(t *testing.T) {
			k := tt.strategy
			k.Client = fromConfig(t, s.plane.Config())
			if k.Namespaces == nil {
				k.Namespaces = []string{s.name}
			}
			ask(t, k, tt.self).awaitAnswer(tt.nodes, tt.keep)
		})
	}
}

// testAccess connects without a Client, in each of the possible ways.
func testAccess(s *space) {
	other := s.populate()
	for _, o := range []*space{s, other} {
		o.grant(account, rule(slicesResource, "list", "watch"))
	}
	server := s.plane.Forward()
	admin := s.plane.Config()
	file := filepath.Join(s.TempDir(), "kubeconfig")
	s.must(clientcmd.WriteToFile(api.Config{
		Clusters: map[string]*api.Cluster{"e2e": {Server: server, CertificateAuthorityData: s.plane.CA}},
		AuthInfos: map[string]*api.AuthInfo{
			"certificate": {ClientCertificateData: admin.CertData, ClientKeyData: admin.KeyData},
			"token":       {Token: other.token(account, nil)},
		},
		Contexts: map[string]*api.Context{
			"by certificate": {Cluster: "e2e", AuthInfo: "certificate", Namespace: s.name},
			"by token":       {Cluster: "e2e", AuthInfo: "token", Namespace: other.name},
		},
		CurrentContext: "by token",
	}, file))
	for _, tt := range []struct {
		name        string
		strategy    kubernetes.Strategy
		nodes, keep []cluster.Node
	}{
		{"service account", kubernetes.Strategy{APIServer: server, ServiceAccountPath: s.mount(s.token(account, nil))}, s.at(ipv4, port, 0, 1), s.at(ipv4, port, 2, 3)},
		{"current context, with a token", kubernetes.Strategy{Kubeconfig: file}, s.at(ipv4, port, 4), nil},
		{"context, with a certificate", kubernetes.Strategy{Kubeconfig: file, Context: "by certificate"}, s.at(ipv4, port, 0, 1), s.at(ipv4, port, 2, 3)},
	} {
		s.Run(tt.name, func(t *testing.T) {
			k := tt.strategy
			k.Service = service
			ask(t, k, "").awaitAnswer(tt.nodes, tt.keep)
		})
	}
}
