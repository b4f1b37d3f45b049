package memberlist_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"

	"github.com/libcluster-go/cluster/transport/memberlist"
)

// Each node scrapes only the targets that it owns, and takes over others when the members change. To try it, make this
// the main function of a program, make a secret with `openssl rand -base64 32 >.secret`, and start that program once
// for each address:
//
//	LIBCLUSTER_SECRET=$(<.secret) LIBCLUSTER_BIND=127.0.0.1:4371 ./scraper 127.0.0.1:437{1,2,3}
func Example() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()

	scrapers := cluster.Topology{Name: "scrapers", Strategy: static.Strategy{Hosts: os.Args[1:]}}
	sup, err := cluster.Start([]cluster.Topology{scrapers}, memberlist.With(memberlist.Config{}))
	if err != nil {
		log.Print(err)
		return
	}
	defer sup.Stop()

	targets := []string{"db-1:9100", "db-2:9100", "web-1:9100", "web-2:9100", "web-3:9100", "mail:9100"}
	scrapeOwned(ctx, sup, targets, func(ctx context.Context, target string) {
		for ticks := time.Tick(time.Second); ctx.Err() == nil; {
			log.Println("scraping", target)
			select {
			case <-ticks:
			case <-ctx.Done():
			}
		}
	})
}

// scrapeOwned runs scrape for each target while this node owns it, until ctx is done. While the nodes disagree on the
// members, two of them may scrape one target.
func scrapeOwned(ctx context.Context, sup *cluster.Supervisor, targets []string, scrape func(context.Context, string)) {
	var scrapes sync.WaitGroup
	defer scrapes.Wait()
	ctx, stopAll := context.WithCancel(ctx)
	defer stopAll()

	running := map[string]context.CancelFunc{}
	for members := range sup.WatchMembers(ctx) {
		for _, target := range targets {
			owner, err := members.Owner(target) // this fails while no member is ready
			owned := err == nil && owner.Self

			switch stop, isRunning := running[target]; {
			case owned && !isRunning:
				ctx, cancel := context.WithCancel(ctx)
				running[target] = cancel
				scrapes.Go(func() { scrape(ctx, target) })
			case !owned && isRunning:
				stop()
				delete(running, target)
			}
		}
	}
}
