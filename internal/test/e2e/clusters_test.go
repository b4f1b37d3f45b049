//go:build linux

package e2e_test

import (
	"regexp"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/program"
	"github.com/libcluster-go/cluster/internal/test/e2e/readme"
)

// TestTwoClusters runs two clusters that share a secret. A host of one lists a host of
// the other by mistake: they don't link, and each logs both names, once.
func TestTwoClusters(t *testing.T) {
	t.Parallel()
	path := readme.Build(t, readme.Visits(t))
	net := hosts.New(t, 4)
	start := func(cluster string, host int, listed ...int) *program.Program {
		var list []string
		for _, i := range append(listed, host) {
			list = append(list, net.Hosts[i].IPv4.String())
		}
		env := []string{"CLUSTER_SECRET=" + secret, "CLUSTER_NAME=" + cluster}
		return run(t, net.Hosts[host], list[len(list)-1], path, env, list...)
	}
	// This is the mesh's warning. The supervisor may log the failed dial too, whose error also has both names.
	const bothNames = "its_cluster=(shop this_cluster=billing|billing this_cluster=shop)"
	by := time.Now().Add(20 * time.Second)
	// check stops a node, which must have been linked with that host and no other.
	check := func(p *program.Program, linked, warnings int) {
		t.Helper()
		p.Await(by, program.Connected)
		p.Stop(syscall.SIGTERM)
		var got []string
		for _, m := range regexp.MustCompile(program.Connected+`.* node=(\S+)`).FindAllStringSubmatch(p.Log(), -1) {
			got = append(got, m[1])
		}
		if want := net.Hosts[linked].IPv4.String() + ":4370"; !slices.Equal(slices.Compact(got), []string{want}) {
			t.Errorf("links with %q; want only %s", got, want)
		}
		if got := len(regexp.MustCompile(bothNames).FindAllString(p.Log(), -1)); got != warnings {
			t.Errorf("%d warnings with both names; want %d", got, warnings)
		}
	}

	shop0, shop1 := start("shop", 0, 1), start("shop", 1, 0)
	billing2, billing3 := start("billing", 2, 3), start("billing", 3, 2, 0) // host 0 is listed by mistake
	shop0.Await(by, bothNames)
	billing3.Await(by, bothNames)
	check(billing3, 2, 1)
	check(start("billing", 3, 2), 2, 0) // corrected
	check(billing2, 3, 0)
	check(shop0, 1, 1)
	check(shop1, 0, 0)
}
