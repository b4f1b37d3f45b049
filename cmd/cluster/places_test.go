package main

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestDoctorWarnsIfMostNodesShareAPlace(t *testing.T) {
	for name, tt := range map[string]struct{ machines, zones, want string }{
		"spread":              {machines: "aabbc", zones: "xxyyz"},
		"a single machine":    {machines: "aaaaa", zones: "xxxxx"},
		"no other is known":   {machines: "aaa--", zones: "xxxx-"},
		"most on one machine": {machines: "aaabc", zones: "-----", want: "3 of the 5 nodes run on one machine: 10.0.0.1 … pause … lost"},
		"most in one zone":    {machines: "abcde", zones: "yxxxx", want: `4 of the 5 nodes run in the zone "x": 10.0.0.2 … three zones`},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, 5, clustertest.Options{
					Mesh: mesh.Config{Secrets: []string{testSecret}},
					PerNode: func(i int, o *clustertest.Options) {
						o.Machine = strings.Trim(tt.machines[i:i+1], "-")
						t.Setenv("LIBCLUSTER_ZONE", strings.Trim(tt.zones[i:i+1], "-"))
					},
				})
				time.Sleep(time.Second)
				doctor := clinic{t, c, testnet.Of(c).Boot("192.0.2.1")}
				doctor.expect()
				warnings := slices.DeleteFunc(doctor.examine(), func(line string) bool { return !strings.HasPrefix(line, "warning") })
				if got := strings.Join(warnings, "\n"); (got == "") != (tt.want == "") || !testutil.Has(got, tt.want) {
					t.Errorf("got %q; want %q", got, tt.want)
				}
			})
		})
	}
}
