package mesh_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/libcluster-go/cluster/transport/mesh"
)

// Two nodes that share a secret connect and exchange a message. Both run in one process here;
// usually each has its own host.
func Example() {
	ctx := context.Background()
	secret := mesh.NewSecret()
	received := make(chan string)

	a, err := mesh.New(mesh.Config{Secrets: []string{secret}, Bind: "127.0.0.1:0"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer a.Close()
	if err := a.Handle("greet", func(_ context.Context, msg mesh.Message) { received <- string(msg.Data) }); err != nil {
		fmt.Println(err)
		return
	}
	a.Start() // only now, so that no message finds its handler missing

	b, err := mesh.Listen(mesh.Config{Secrets: []string{secret}, Bind: "127.0.0.1:0"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer b.Close()

	if err := b.Connect(ctx, a.Self()); err != nil {
		fmt.Println(err)
		return
	}
	if err := b.Send(ctx, a.Self(), "greet", []byte("hello")); err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(<-received)
	// Output: hello
}

// A request returns the responder's reply or its error.
func ExampleMesh_Request() {
	ctx := context.Background()
	secret := mesh.NewSecret()
	stock := map[string]string{"apples": "12"}

	shop, err := mesh.New(mesh.Config{Secrets: []string{secret}, Bind: "127.0.0.1:0"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer shop.Close()
	err = shop.Respond("stock", func(_ context.Context, msg mesh.Message) ([]byte, error) {
		n, ok := stock[string(msg.Data)]
		if !ok {
			return nil, errors.New("no such thing")
		}
		return []byte(n), nil
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	shop.Start()

	m, err := mesh.Listen(mesh.Config{Secrets: []string{secret}, Bind: "127.0.0.1:0"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer m.Close()
	if err := m.Connect(ctx, shop.Self()); err != nil {
		fmt.Println(err)
		return
	}

	n, err := m.Request(ctx, shop.Self(), "stock", []byte("apples"))
	fmt.Println(string(n), err)
	_, err = m.Request(ctx, shop.Self(), "stock", []byte("hats"))
	if remote, ok := errors.AsType[*mesh.RemoteError](err); ok {
		fmt.Println(remote.Text)
	}
	_, err = m.Request(ctx, shop.Self(), "price", nil)
	fmt.Println(errors.Is(err, mesh.ErrNoHandler))
	// Output:
	// 12 <nil>
	// no such thing
	// true
}

// A responder can be added and removed at any time.
func ExampleMesh_Respond() {
	m, err := mesh.Listen(mesh.Config{Secrets: []string{mesh.NewSecret()}, Bind: "127.0.0.1:0"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer m.Close()
	err = m.Respond("upper", func(_ context.Context, msg mesh.Message) ([]byte, error) {
		return bytes.ToUpper(msg.Data), nil
	})
	fmt.Println(err, m.Respond("upper", nil))
	// Output: <nil> <nil>
}

// A node with the wrong secret can't connect.
func ExampleMesh_Connect_wrongSecret() {
	ctx := context.Background()
	a, err := mesh.Listen(mesh.Config{Secrets: []string{mesh.NewSecret()}, Bind: "127.0.0.1:0"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer a.Close()
	b, err := mesh.Listen(mesh.Config{Secrets: []string{mesh.NewSecret()}, Bind: "127.0.0.1:0"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer b.Close()

	err = b.Connect(ctx, a.Self())
	fmt.Println(errors.Is(err, mesh.ErrProof), len(a.Snapshot().Links))
	// Output: true 0
}

// Peers are notified when a node's metadata changes.
func ExampleMesh_SetMeta() {
	ctx := context.Background()
	secret := mesh.NewSecret()
	a, err := mesh.Listen(mesh.Config{Secrets: []string{secret}, Bind: "127.0.0.1:0", Meta: map[string]string{"state": "starting"}})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer a.Close()
	b, err := mesh.Listen(mesh.Config{Secrets: []string{secret}, Bind: "127.0.0.1:0"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer b.Close()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changed := make(chan struct{}, 1)
	go b.Monitor(ctx, func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	})

	if err := b.Connect(ctx, a.Self()); err != nil {
		fmt.Println(err)
		return
	}
	if err := a.SetMeta(map[string]string{"state": "ready"}); err != nil {
		fmt.Println(err)
		return
	}
	for range changed {
		for _, member := range b.Snapshot().Records {
			if state := member.Meta["state"]; state == "ready" {
				fmt.Println(state)
				return
			}
		}
	}
	// Output: ready
}

// Listen requires a secret, unless TLS or Insecure is set.
func ExampleListen_noSecret() {
	_, err := mesh.Listen(mesh.Config{})
	fmt.Println(err)
	// Output: mesh: CLUSTER_SECRET is not set and Config.Secrets is empty: give every node the same secret, such as the output of `openssl rand -base64 32`, or set Config.TLS, or Config.Insecure for a mesh that anyone may join
}
