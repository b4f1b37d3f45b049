package presence_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/presence"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

type (
	Command struct{ Device string }
	Answer  struct{}
)

const ErrOffline = mesh.ErrorCode("offline")

//nolint:gochecknoglobals // a method is declared once, as in a program
var command = rpc.Method[Command, Answer]{Name: "command"}

// attach registers a device's connection. Call the function that it returns when the connection ends.
func attach(online *presence.Tracker[int64], conns *sync.Map, device string, conn io.Closer) (func(), error) {
	// A new connection must beat the old one even if this node's clock is behind.
	me, err := online.Track("devices", device, max(time.Now().UnixMilli(), newest(online, device).Value+1))
	if err != nil {
		return nil, err
	}
	if old, ok := conns.Swap(device, conn); ok {
		_ = old.(io.Closer).Close()
	}
	return func() { me.Untrack(); conns.CompareAndDelete(device, conn) }, nil
}

func newest(online *presence.Tracker[int64], device string) (found presence.Entry[int64]) {
	for _, e := range online.Get("devices", device) {
		if e.Value > found.Value {
			found = e
		}
	}
	return found
}

// callDevice works on any node. It waits briefly for a device that is reconnecting, but never repeats a command that
// may have run.
func callDevice(ctx context.Context, sup *cluster.Supervisor, online *presence.Tracker[int64], c Command) (Answer, error) {
	for giveUp := time.Now().Add(3 * time.Second); ; time.Sleep(100 * time.Millisecond) {
		answer, err := Answer{}, error(ErrOffline)
		if e := newest(online, c.Device); e.Node != "" {
			answer, err = command.Call(ctx, sup, e.Node, c)
		}
		notSent := errors.Is(err, ErrOffline) || mesh.NotHandled(err)
		if !notSent || ctx.Err() != nil || time.Now().After(giveUp) {
			return answer, err
		}
	}
}

// Devices connect to any node, and a call goes to the node with a device's newest connection. If you can route both the
// sockets and the requests by device ID with package web, that's simpler.
func Example_devices() {
	alone := []cluster.Topology{{Name: "app", Strategy: static.Strategy{}}}
	config := mesh.Config{Bind: "127.0.0.1:0", Secrets: []string{mesh.NewSecret()}}
	sup, err := cluster.Start(alone, cluster.WithMesh(config))
	if err != nil {
		panic(err)
	}
	defer sup.Stop()
	online, err := presence.New[int64](sup, "devices", presence.Options{})
	if err != nil {
		panic(err)
	}

	var conns sync.Map
	err = command.Serve(sup, func(_ context.Context, c Command) (Answer, error) {
		if _, ok := conns.Load(c.Device); !ok {
			return Answer{}, ErrOffline
		}
		fmt.Println("sending a command to", c.Device) // write to the connection, and wait for the reply
		return Answer{}, nil
	})
	if err != nil {
		panic(err)
	}

	conn, _ := net.Pipe() // stands for the device's socket
	detach, err := attach(online, &conns, "lamp", conn)
	if err != nil {
		panic(err)
	}
	defer detach()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	fmt.Println(callDevice(ctx, sup, online, Command{Device: "lamp"}))
	// Output:
	// sending a command to lamp
	// {} <nil>
}
