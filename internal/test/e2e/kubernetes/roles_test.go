//go:build linux

package kubernetes_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
)

const slicesResource = "discovery.k8s.io/endpointslices"

// A source is a way for the strategy to find pods, with the resource that its role needs.
type source struct {
	name     string
	resource string
	strategy kubernetes.Strategy
}

// sources returns all sources, for the pods of a space.
func sources() []source {
	return []source{
		{"endpoint slices", slicesResource, kubernetes.Strategy{Service: service}},
		{"pods", "/pods", kubernetes.Strategy{Source: kubernetes.Pods, Selector: "app=" + service}},
		{"endpoints", "/endpoints", kubernetes.Strategy{Source: kubernetes.Endpoints, Service: service}},
	}
}

// testLeastRoles checks that a role with one rule is enough for each source, and that
// the error names this rule if it is missing or incomplete.
func testLeastRoles(s *space) {
	s.create("web-0", s.free[0])
	s.setReady("web-0", true)
	for _, src := range sources() {
		group, resource, _ := strings.Cut(src.resource, "/")
		missing := fmt.Sprintf("in namespace %q … its Role needs {apiGroups: [%q], resources: [%s], verbs: [list, watch]}",
			s.name, group, resource)
		for name, verbs := range map[string][]string{
			"list and watch": {"list", "watch"},
			"nothing":        nil,
			"list":           {"list"},
			"watch":          {"watch"},
		} {
			s.Run(src.name+"/"+name, func(t *testing.T) {
				account := strings.ReplaceAll(src.name+" "+name, " ", "-")
				s.addAccount(account)
				if verbs != nil {
					s.grant(account, rule(src.resource, verbs...))
				}
				k := src.strategy
				k.Client, k.Namespaces = fromConfig(t, s.plane.TokenConfig(s.token(account, nil))), []string{s.name}
				answers := ask(t, k, "")
				if len(verbs) == 2 {
					want := cluster.Answer{Nodes: s.at(ipv4, port, 0)}
					if k.Source != kubernetes.Endpoints { // they don't say which pods pass their health check
						want.Serving = want.Nodes
					}
					awaitAnswer(answers, want)
					return
				}
				got := answers.Await("failure", func(a cluster.Answer) bool { return a.Err != nil })
				if !testutil.Has(got.Err.Error(), missing) {
					t.Errorf("the error is %q, want %q in it", got.Err, missing)
				}
			})
		}
	}
}
