package mesh_test

import (
	"context"
	"log"
	"slices"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
)

// A short-lived job joins the cluster, tells every node about a change, and exits.
func ExampleMesh_Publish_shortJob() {
	nodes := static.Strategy{Hosts: []string{"web.internal"}}
	sup, err := cluster.New([]cluster.Topology{{Name: "web", Strategy: nodes}})
	if err != nil {
		log.Fatal(err)
	}
	if err := publishFromAJob(context.Background(), sup); err != nil {
		log.Fatal(err)
	}
}

func publishFromAJob(ctx context.Context, sup *cluster.Supervisor) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	sup.SetReady(false) // the job must not own any keys
	if err := sup.Start(); err != nil {
		return err
	}
	defer sup.Stop() // sends what is still queued
	if err := sup.WaitMembers(ctx, 1); err != nil {
		return err
	}
	for members := range sup.WatchMembers(ctx) { // a member that isn't connected would never know what it missed
		if !slices.ContainsFunc(members.All(), func(m cluster.Member) bool { return !m.Linked }) {
			break
		}
	}
	return sup.Mesh().Publish(ctx, "changed", []byte("prices"))
}
