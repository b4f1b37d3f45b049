// Package kubernetes_test is apart from package jsontype, or go mod tidy would download Kubernetes for every user of a layer.
package kubernetes_test

import (
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	discovery "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/internal/jsontype"
)

func TestCheckFieldsAcceptsKubernetesObjects(t *testing.T) {
	scheme := runtime.NewScheme()
	testutil.Must(t, (&runtime.SchemeBuilder{core.AddToScheme, apps.AddToScheme, discovery.AddToScheme}).AddToScheme(scheme))
	for _, object := range scheme.AllKnownTypes() {
		if err := jsontype.CheckFields(object); err != nil {
			t.Error(err)
		}
	}
}
