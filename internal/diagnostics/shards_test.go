package diagnostics_test

import (
	"reflect"
	"testing"

	"github.com/libcluster-go/cluster/internal/diagnostics"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
)

func TestFoldShardsShowsTheShardWithAProblem(t *testing.T) {
	t.Parallel()
	on := func(nodes ...transport.Node) []transport.Node { return nodes }
	got := diagnostics.FoldShards([]status.Singleton{
		{Name: "$tasks/a/0", RunsOn: on("x")},
		{Name: "$tasks/a/0/0", RunsOn: on("y")}, // of the group "a/0"
		{Name: "$tasks/a/0/1", RunsOn: on("x"), Problem: "ending"},
		{Name: "$tasks/a/1", Problem: "first"},
		{Name: "$tasks/a/2", Problem: "second"},
		{Name: "$tasks/a/3", RunsOn: on("x")},
		{Name: "jobs/1", RunsOn: on("y")},
	})
	want := []status.Singleton{
		{Name: "$tasks/a (worst shard)", Problem: "first"},
		{Name: "$tasks/a/0 (worst shard)", RunsOn: on("x"), Problem: "ending"},
		{Name: "jobs/1", RunsOn: on("y")},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v; want %+v", got, want)
	}
}
