//go:build linux

package dns_test

import (
	"go/parser"
	"go/token"
	"regexp"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"
)

// TestManifests checks that the manifests in the documentation of dns.Kubernetes are
// valid and fit together.
func TestManifests(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "../../../../strategy/dns/kubernetes.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	var service corev1.Service
	var set appsv1.StatefulSet
	var container corev1.Container // of which only env is shown
	for _, comment := range file.Comments {
		for _, block := range regexp.MustCompile(`(?m)(^\t.*\n)+`).FindAllString(comment.Text(), -1) {
			for start, into := range map[string]any{"apiVersion: v1\n": &service, "apiVersion: apps/v1\n": &set, "env:\n": &container} {
				text := strings.ReplaceAll("\n"+block, "\n\t", "\n")[1:]
				if !strings.HasPrefix(text, start) {
					continue
				}
				if err := yaml.UnmarshalStrict([]byte(text), into); err != nil {
					t.Errorf("%v:\n%s", err, text)
				}
			}
		}
	}
	if service.Spec.ClusterIP != corev1.ClusterIPNone || !service.Spec.PublishNotReadyAddresses || service.Spec.Ports[0].Name != "cluster" {
		t.Errorf("the service isn't as described: %+v", service.Spec)
	}
	template := set.Spec.Template
	if set.Spec.ServiceName != service.Name || !labels.SelectorFromSet(service.Spec.Selector).Matches(labels.Set(template.Labels)) ||
		template.Spec.Containers[0].Ports[0].ContainerPort != service.Spec.Ports[0].Port {
		t.Errorf("the StatefulSet doesn't fit the service: %+v", set.Spec)
	}
	if len(container.Env) != 1 || container.Env[0].Name != "POD_NAMESPACE" ||
		container.Env[0].ValueFrom.FieldRef.FieldPath != "metadata.namespace" {
		t.Errorf("the environment isn't as described: %+v", container.Env)
	}
}
