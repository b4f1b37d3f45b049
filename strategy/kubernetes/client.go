package kubernetes

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
)

// A Client makes requests to the API server. [FromClientset] returns one; the zero
// value is not usable.
type Client struct {
	open func(source Source, namespace string) objects
}

// objects lists and watches the objects of one kind in one namespace.
type objects struct {
	list  func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error)
	watch func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error)
}

// FromClientset returns a Client that uses a kubernetes.Interface of client-go:
//
//	kubernetes.Strategy{Service: "web-nodes", Client: kubernetes.FromClientset(clientset)}
//
// The compiler infers the type parameters. They avoid importing client-go's package
// kubernetes, which would add 42 MB to programs that don't use a clientset.
func FromClientset[
	S interface {
		CoreV1() C
		DiscoveryV1() D
	},
	C interface {
		Pods(namespace string) P
		Endpoints(namespace string) E
	},
	D interface{ EndpointSlices(namespace string) L },
	P resource[*corev1.PodList],
	E resource[*corev1.EndpointsList],
	L resource[*discoveryv1.EndpointSliceList],
](clientset S) *Client {
	return &Client{open: func(source Source, namespace string) objects {
		switch source {
		case Pods:
			return objectsOf(clientset.CoreV1().Pods(namespace))
		case Endpoints:
			return objectsOf(clientset.CoreV1().Endpoints(namespace))
		default:
			return objectsOf(clientset.DiscoveryV1().EndpointSlices(namespace))
		}
	}}
}

// A resource is a typed client of client-go.
type resource[L runtime.Object] interface {
	List(ctx context.Context, opts metav1.ListOptions) (L, error)
	Watch(ctx context.Context, opts metav1.ListOptions) (watch.Interface, error)
}

func objectsOf[L runtime.Object](r resource[L]) objects {
	return objects{
		list: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			return r.List(ctx, options)
		},
		watch: r.Watch,
	}
}

// fromREST returns a Client that uses a REST client.
func fromREST(client rest.Interface) *Client {
	return &Client{open: func(source Source, namespace string) objects {
		path, _, resource := source.names()
		get := func(options metav1.ListOptions) *rest.Request {
			return client.Get().AbsPath(path).Namespace(namespace).Resource(resource).VersionedParams(&options, metav1.ParameterCodec)
		}
		return objects{
			list: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
				return get(options).Do(ctx).Get()
			},
			watch: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
				options.Watch = true
				return get(options).Watch(ctx)
			},
		}
	}}
}

// names returns the API's names for the source: its path, and the group and resource for roles.
func (s Source) names() (path, group, resource string) {
	switch s {
	case Pods:
		return "/api/v1", "", "pods"
	case Endpoints:
		return "/api/v1", "", "endpoints"
	default:
		return "/apis/discovery.k8s.io/v1", "discovery.k8s.io", "endpointslices"
	}
}

// explain wraps the error of a request with a description of the request, and with advice
// if there is any.
func (s Source) explain(verb, namespace string, err error) error {
	_, group, resource := s.names()
	advice := ""
	switch {
	case apierrors.IsForbidden(err):
		advice = fmt.Sprintf(`; its Role in namespace %q needs the rule {apiGroups: [%q], resources: [%q], verbs: ["list", "watch"]}`, namespace, group, resource)
	case apierrors.IsUnauthorized(err):
		advice = "; the API server doesn't accept the token or certificate; files are read again at the next attempt"
	}
	return fmt.Errorf("kubernetes: %s %s in namespace %q: %w%s", verb, resource, namespace, err, advice)
}
