package members_test

import (
	"context"
	"errors"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/memory"
)

// These tests have several transports, of which one carries the members.

func TestOnlyTheTransportOfTheMembersMakesANodeReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers, backends := memory.New(), memory.New()
		join(t, backends, "db:1")
		pool := listing(&plain{join(t, backends, "a:1")}, "db:1")
		pool.Name = "pool"
		broken := cluster.Topology{Transport: join(t, peers, "a:1"), Strategy: cluster.Poll(time.Second,
			func(context.Context, cluster.Node) ([]cluster.Node, error) { return nil, errors.New("DNS is down") })}

		sup := start(t, broken, pool)
		time.Sleep(time.Minute)
		wantStates(t, sup.Members(), "not_ready")

		must(t, join(t, peers, "b:1").Connect(t.Context(), "a:1"))
		time.Sleep(time.Second)
		wantStates(t, sup.Members(), "ready not_ready")
	})
}

func TestApplyCannotMoveTheMembersToAnotherTransport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := listing(join(t, memory.New(), "a:1"), "a:1"), listing(join(t, memory.New(), "a:1"), "a:1")
		first.Name, second.Name = "test", "second"
		sup := start(t, first)

		result := make(chan error, 1)
		go func() { result <- sup.RunSingleton(t.Context(), "job", 1, func(ctx context.Context) { <-ctx.Done() }) }()
		must(t, sup.Apply([]cluster.Topology{second, first}))
		time.Sleep(time.Second)
		_, err := sup.Owner("key")
		must(t, err)

		next, stop := iter.Pull(sup.WatchMembers(t.Context()))
		defer stop()
		next()

		must(t, sup.Apply([]cluster.Topology{second}))
		members, _ := next()
		_, err = members.Owner("key")
		wantUnsupported(t, "Owner", err)
		_, err = sup.Members().Filter(func(cluster.Member) bool { return true }).Owners("key", 2)
		wantUnsupported(t, "Owners of filtered members", err)
		wantUnsupported(t, "RunSingleton", <-result)

		must(t, sup.Apply([]cluster.Topology{first}))
		_, err = sup.Owner("key")
		must(t, err)
	})
}

func TestApplyCannotAddTheFirstTransportThatCarriesStates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sup := start(t, listing(&plain{join(t, memory.New(), "a:1")}, "a:1"))
		second := listing(join(t, memory.New(), "a:1"), "a:1")
		second.Name = "second"
		must(t, sup.Apply([]cluster.Topology{second}))

		_, err := sup.Owner("key")
		wantUnsupported(t, "Owner", err)
	})
}

func TestANodeWithoutOwnersStillBecomesReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sup, err := cluster.Start(t.Context(), nil, cluster.WithTransport(join(t, memory.New(), "a:1")))
		must(t, err)
		t.Cleanup(func() { _ = sup.Wait() })

		pool := listing(&plain{join(t, memory.New(), "a:1")}, "a:1")
		pool.Name = "pool"
		must(t, sup.Apply([]cluster.Topology{pool}))
		must(t, sup.WaitReady(t.Context()))
	})
}

func TestRemovingAllTopologiesDoesNotReplaceTheTransportOfTheMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := listing(join(t, memory.New(), "a:1"), "a:1")
		own.Name = "own"
		sup, err := cluster.Start(t.Context(), []cluster.Topology{own}, cluster.WithTransport(join(t, memory.New(), "a:1")))
		must(t, err)
		t.Cleanup(func() { _ = sup.Wait() })
		must(t, sup.WaitReady(t.Context()))

		must(t, sup.Apply(nil))
		_, err = sup.Owner("key")
		must(t, err)
	})
}
