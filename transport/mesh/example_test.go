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

	a, err := mesh.Listen(mesh.Config{
		Secrets: []string{secret}, Bind: "127.0.0.1:0",
		Handlers: map[string]mesh.Handler{"greet": func(_ context.Context, msg mesh.Message) { received <- string(msg.Data) }},
	})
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

	shop, err := mesh.Listen(mesh.Config{
		Secrets: []string{secret}, Bind: "127.0.0.1:0",
		Responders: map[string]mesh.Responder{"stock": func(_ context.Context, msg mesh.Message) ([]byte, error) {
			n, ok := stock[string(msg.Data)]
			if !ok {
				return nil, errors.New("no such thing")
			}
			return []byte(n), nil
		}},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer shop.Close()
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
	fmt.Println(errors.Is(err, mesh.ErrProof), len(a.Peers()))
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

	events := b.Events(ctx) // ends with the mesh
	if err := b.Connect(ctx, a.Self()); err != nil {
		fmt.Println(err)
		return
	}
	if err := a.SetMeta(map[string]string{"state": "ready"}); err != nil {
		fmt.Println(err)
		return
	}
	for e := range events {
		if e, ok := e.(mesh.PeerChanged); ok {
			fmt.Println(e.Peer.Meta["state"])
			break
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
