package kubernetes

import (
	"context"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/libcluster-go/cluster"
)

// A clientset imitates client-go's, whose package is slow to compile. The end-to-end
// tests use the real one.
type clientset struct {
	pods      lister[*corev1.PodList]
	slices    lister[*discoveryv1.EndpointSliceList]
	endpoints lister[*corev1.EndpointsList]
}

func (c clientset) CoreV1() clientset                                            { return c }
func (c clientset) DiscoveryV1() clientset                                       { return c }
func (c clientset) Pods(string) lister[*corev1.PodList]                          { return c.pods }
func (c clientset) EndpointSlices(string) lister[*discoveryv1.EndpointSliceList] { return c.slices }
func (c clientset) Endpoints(string) lister[*corev1.EndpointsList]               { return c.endpoints }

// A lister returns the list for these options.
type lister[L runtime.Object] func(metav1.ListOptions) L

func (l lister[L]) List(_ context.Context, options metav1.ListOptions) (L, error) {
	return l(options), nil
}

func (l lister[L]) Watch(context.Context, metav1.ListOptions) (watch.Interface, error) {
	return watch.NewFake(), nil
}

// TestFromClientset reads each source, and checks that only the selected objects are requested.
func TestFromClientset(t *testing.T) {
	var asked string
	ask := func(o metav1.ListOptions) {
		asked = fmt.Sprintf("%s|%s|%s", o.LabelSelector, o.FieldSelector, o.ResourceVersion)
	}
	client := FromClientset(clientset{
		slices: func(o metav1.ListOptions) *discoveryv1.EndpointSliceList {
			ask(o)
			return &discoveryv1.EndpointSliceList{Items: []discoveryv1.EndpointSlice{*sliceOf("10.0.0.2:1")}}
		},
		pods: func(o metav1.ListOptions) *corev1.PodList {
			ask(o)
			return &corev1.PodList{Items: []corev1.Pod{{Status: corev1.PodStatus{PodIP: "10.0.0.2"}}}}
		},
		endpoints: func(o metav1.ListOptions) *corev1.EndpointsList {
			ask(o)
			var full corev1.EndpointSubset //nolint:staticcheck // for old clusters
			for i := range maxEndpoints {
				full.NotReadyAddresses = append(full.NotReadyAddresses, corev1.EndpointAddress{IP: fmt.Sprintf("10.1.%d.%d", i/250, i%250)})
			}
			return &corev1.EndpointsList{Items: []corev1.Endpoints{{Subsets: []corev1.EndpointSubset{full}}}} //nolint:staticcheck // for old clusters
		},
	})
	for name, tt := range map[string]struct {
		strategy    Strategy
		asked, want string
	}{
		"slices":    {Strategy{Service: "web-nodes", Selector: "a=b"}, "a=b,kubernetes.io/service-name=web-nodes||", "[10.0.0.2:4370]"},
		"pods":      {Strategy{Source: "pods", Selector: "a=b", FieldSelector: "c=d", UseCachedResources: true}, "a=b|c=d|0", "[] keep [10.0.0.2:4370]"},
		"endpoints": {Strategy{Source: Endpoints, Service: "web-nodes"}, "|metadata.name=web-nodes|", "truncated after 1000 addresses; set Source to EndpointSlices"},
	} {
		t.Run(name, func(t *testing.T) {
			tt.strategy.Client, tt.strategy.Namespaces = client, []string{"app"}
			run(t, func(*apiServer) cluster.Strategy { return tt.strategy }, func(r *running, _ *apiServer) {
				time.Sleep(time.Second)
				r.expectLast("at the start", tt.want)
				if asked != tt.asked {
					t.Errorf("the options are %q, want %q", asked, tt.asked)
				}
			})
		})
	}
}
