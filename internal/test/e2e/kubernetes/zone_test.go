//go:build linux

package kubernetes_test

import (
	"fmt"
	"maps"
	"slices"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/status"
)

// testZone checks that the pods learn their zone with the example's Role, and that they see that they share a machine.
func testZone(a *app) {
	a.shell("kubectl label node machine topology.kubernetes.io/zone=eu-1a")
	a.deploy(exampleImage)

	testutil.Eventually(a, scriptWithin, func() error {
		var st status.Status
		get(a.client(false), "http://"+a.pods()[0].Status.PodIP+":6060/status.json", &st)
		zones, machines := slices.Collect(maps.Values(st.Zones)), slices.Collect(maps.Values(st.Machines))
		if !slices.Equal(zones, slices.Repeat([]string{"eu-1a"}, replicas)) || len(machines) != replicas || len(slices.Compact(machines)) != 1 {
			return fmt.Errorf("got the zones %v and the machines %v; want all pods on one machine in eu-1a", st.Zones, st.Machines)
		}
		return nil
	})
}
