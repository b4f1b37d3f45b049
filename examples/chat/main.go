// Command chat is a chat room without a server. Each line that you type appears on all nodes that
// are in the same room. The nodes on one machine find each other, so run this in several terminals,
// with the same secret:
//
//	export CLUSTER_SECRET=a-secret-for-trying-it-out CLUSTER_BIND=127.0.0.1:0
//	go run ./examples/chat -name alice
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"io"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/local"
	"github.com/libcluster-go/cluster/transport/mesh/pubsub"
)

func main() {
	name := flag.String("name", "anonymous", "your name")
	room := flag.String("room", "lobby", "the room to join")
	flag.Parse()

	if err := run(*name, *room); err != nil {
		log.Fatal(err)
	}
}

// run chats until the input ends or a signal arrives.
func run(name, room string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	sup, err := cluster.Start(ctx, []cluster.Topology{{Name: "chat", Strategy: local.Strategy{Cluster: "chat"}}})
	if err != nil {
		return err
	}

	ended := make(chan error, 1)
	go func() { ended <- chat(ctx, sup, name, room, os.Stdin, os.Stdout) }()
	select {
	case err = <-ended:
	case <-ctx.Done(): // a read from the terminal can't be cancelled
	}

	sup.Stop() // delivers the lines that are on their way
	return errors.Join(err, sup.Wait())
}

// chat publishes the lines of in, and writes the room's messages to out.
func chat(ctx context.Context, sup *cluster.Supervisor, name, room string, in io.Reader, out io.Writer) error {
	ps, err := pubsub.New(sup.Mesh())
	if err != nil {
		return err
	}

	// Messages reach only linked nodes, so wait for those that are there already.
	if err := sup.WaitReady(ctx); err != nil {
		return err
	}

	// A Logger serializes the writes, because the subscriber is called for several nodes at once.
	screen := log.New(out, "", 0)
	_, err = ps.Subscribe(room, pubsub.Subscriber{
		Message: func(_ context.Context, m pubsub.Message) { screen.Printf("%s", m.Data) },
		Gap:     func(g pubsub.Gap) { screen.Printf("* you may have missed lines from %s", g.From) },
	})
	if err != nil {
		return err
	}

	lines := bufio.NewScanner(in)
	for lines.Scan() {
		if err := ps.Publish(ctx, room, []byte(name+": "+lines.Text())); err != nil {
			screen.Printf("* not everybody got that: %v", err)
		}
	}
	return lines.Err()
}
