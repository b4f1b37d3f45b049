//go:build linux

package kubernetes_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/discovery"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
	client "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

// ask runs a strategy on the node self until the test ends.
func ask(t *testing.T, k kubernetes.Strategy, self cluster.Node) *discovery.Run {
	t.Helper()
	return discovery.Start(t, k, discovery.Self(self), soon)
}

// fromConfig returns the client of a clientset of client-go.
func fromConfig(t *testing.T, cfg *rest.Config) rest.Interface {
	t.Helper()
	clientset, err := client.NewForConfig(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return clientset.CoreV1().RESTClient()
}

// awaitAnswer waits for a complete answer with the nodes of want, whose lists are sorted.
func awaitAnswer(answers *discovery.Run, want cluster.Answer) {
	same := func(got, want []cluster.Node) bool { return slices.Equal(slices.Sorted(slices.Values(got)), want) }
	answers.Await(fmt.Sprintf("a complete answer like %+v", want), func(got cluster.Answer) bool {
		return got.Err == nil && got.Complete &&
			same(got.Nodes, want.Nodes) && same(got.Unready, want.Unready) && same(got.Serving, want.Serving)
	})
}
