package mesh_test

import (
	"testing"

	"github.com/libcluster-go/cluster/internal/config/settings"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// Port is written as a number, so that the documentation shows it.
func TestPortIsTheOneThatTheLibraryUses(t *testing.T) {
	if mesh.Port != settings.DefaultPort {
		t.Errorf("mesh.Port is %d, but the library uses %d", mesh.Port, settings.DefaultPort)
	}
}
