package mesh_test

import (
	"context"
	"fmt"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A localCopy is this node's copy of some data in a database.
type localCopy interface {
	Load(ctx context.Context) error // replaces the copy with what the database has now
	ApplyIfNewer(change []byte)     // ignores a change that the copy already has
}

// follow keeps a copy up to date. It subscribes before the first load, reloads after missed messages, and also reloads
// every five minutes until ctx is canceled, in case a publisher failed.
func follow(ctx context.Context, m *mesh.Mesh, prices localCopy) error {
	lock := make(chan struct{}, 1) // keeps a load from overwriting a newer message
	load := func(ctx context.Context) error {
		lock <- struct{}{}
		defer func() { <-lock }()
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second) // a query that hangs would block all messages
		defer cancel()
		return prices.Load(ctx)
	}
	unsubscribe, err := m.Subscribe("prices", mesh.Subscriber{
		Message: func(_ context.Context, msg mesh.Message) {
			lock <- struct{}{}
			defer func() { <-lock }()
			prices.ApplyIfNewer(msg.Data)
		},
		Gap: func(ctx context.Context, _ cluster.Node) {
			for ctx.Err() == nil && load(ctx) != nil {
				time.Sleep(time.Second)
			}
		},
	})
	if err != nil {
		return err
	}
	if err := load(ctx); err != nil {
		unsubscribe()
		return err
	}
	go func() {
		for {
			select {
			case <-time.After(5 * time.Minute):
				_ = load(ctx) // the next round tries again
			case <-ctx.Done():
				return
			}
		}
	}()
	return nil
}

// printedCopy stands in for your own cache.
type printedCopy struct{ applied chan string }

func (printedCopy) Load(context.Context) error   { return nil }
func (c printedCopy) ApplyIfNewer(change []byte) { c.applied <- string(change) }

// A node keeps a local copy of a table, even if it misses messages.
func ExampleSubscriber() {
	reader, writer, stop := twoNodes()
	defer stop()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	prices := printedCopy{applied: make(chan string)}
	check(follow(ctx, reader, prices))

	check(writer.Publish(ctx, "prices", []byte("apples cost 12 as of version 7"))) // after the commit
	fmt.Println(<-prices.applied)
	// Output: apples cost 12 as of version 7
}
