package pubsub_test

import (
	"context"
	"fmt"

	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/transport/mesh/pubsub"
)

func Example() {
	// With a supervisor, use sup.Mesh().
	m, err := mesh.Listen(mesh.Config{Bind: "127.0.0.1:0", Secrets: []string{mesh.NewSecret()}})
	if err != nil {
		panic(err)
	}
	defer m.Close() // delivers what has been published

	ps, err := pubsub.New(m)
	if err != nil {
		panic(err)
	}
	_, err = ps.Subscribe("changed", pubsub.Subscriber{
		Message: func(_ context.Context, m pubsub.Message) { fmt.Printf("forget %s\n", m.Data) },
		Gap:     func(pubsub.Gap) { fmt.Println("forget everything") },
	})
	if err != nil {
		panic(err)
	}

	if err := ps.Publish(context.Background(), "changed", []byte("user/42")); err != nil {
		panic(err)
	}
	// Output: forget user/42
}
