// Command job runs a scheduled job on one node of a cluster. Stop the node that runs it, and
// another takes over. Give one argument for each node, because their number sets the majority:
//
//	export CLUSTER_SECRET=$(openssl rand -base64 32)
//	for port in 4371 4372 4373; do
//		CLUSTER_BIND=127.0.0.1:$port go run ./examples/job 127.0.0.1:437{1,2,3} &
//	done
//
// A singleton is not a lock. A run is skipped if it is due while the job moves, and may happen
// twice if a node freezes or is cut off. If that matters, record the time at which each run was
// due under a unique key in your database.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
)

const interval = time.Second

func main() {
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(hosts []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	// After the signal, the node waits up to 5 seconds for the job before it leaves. If yours
	// needs longer, call Drain first, as the cache example does.
	sup, err := cluster.Start(ctx, []cluster.Topology{{Name: "job", Strategy: static.Strategy{Hosts: hosts}}})
	if err != nil {
		return err
	}

	err = schedule(ctx, sup, len(hosts), func(_ context.Context, due time.Time) {
		log.Printf("%s writes the report for %s", sup.Members().Self().Node, due.Format(time.TimeOnly))
	})
	sup.Stop()
	return errors.Join(err, sup.Wait())
}

// schedule calls work once in each interval, on one of the nodes that call schedule.
func schedule(ctx context.Context, sup *cluster.Supervisor, nodes int, work func(ctx context.Context, due time.Time)) error {
	majority := nodes/2 + 1 // only one side of a partition can have it

	report := func(ctx context.Context) error {
		for ctx.Err() == nil {
			// The times come from the clock, so the next owner keeps the same schedule.
			due := time.Now().Truncate(interval).Add(interval)
			select {
			case <-time.After(time.Until(due)):
				work(ctx, due)
			case <-ctx.Done():
			}
		}
		return nil
	}
	return sup.RunSingleton(ctx, cluster.Singleton{Name: "report", MinMembers: majority, Run: report})
}
