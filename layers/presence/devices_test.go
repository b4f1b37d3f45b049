// This test runs the code of Example_devices through reconnects and failures.

package presence_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/presence"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A lamp is a device, with the three nodes to which it can connect.
type lamp struct {
	*clustertest.Cluster

	t      *testing.T
	online [3]*presence.Tracker[int64]
	conns  [3]sync.Map
	ranOn  chan int
}

func (l *lamp) setup(ctx context.Context, n *clustertest.Node) {
	l.online[n.Index] = testutil.MustGet(presence.New[int64](n.Supervisor, "devices", presence.Options{}))
	testutil.Must(l.t, command.Serve(n.Supervisor, func(_ context.Context, c Command) (Answer, error) {
		if _, ok := l.conns[n.Index].Load(c.Device); !ok {
			return Answer{}, ErrOffline
		}
		l.ranOn <- n.Index
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
		return Answer{}, nil
	}))
}

// connect connects the lamp to node i, and waits until all nodes know that.
func (l *lamp) connect(i int) (detach func()) {
	conn, _ := net.Pipe()
	defer time.Sleep(100 * time.Millisecond)
	return testutil.MustGet(attach(l.online[i], &l.conns[i], "lamp", conn))
}

func TestCallDevice(t *testing.T) {
	tests := map[string]struct {
		prepare func(l *lamp)
		ranOn   []int
		want    error
	}{
		"offline beside a silent host": {func(l *lamp) { l.PowerOff(1) }, nil, ErrOffline},
		"two connections":              {func(l *lamp) { l.connect(2); l.connect(1) }, []int{1}, nil},
		"a new connection on one node": {func(l *lamp) { detach := l.connect(1); l.connect(1); detach() }, []int{1}, nil},
		"a cut link":                   {func(l *lamp) { l.connect(1); l.Cut(0, 1); time.Sleep(time.Minute) }, nil, ErrOffline},
		"the old node's clock is ahead": {func(l *lamp) {
			testutil.MustGet(l.online[1].Track("devices", "lamp", time.Now().Add(time.Hour).UnixMilli()))
			time.Sleep(time.Second)
			l.connect(2)
		}, []int{2}, nil},
		"the newer node has crashed": {func(l *lamp) {
			l.connect(1)
			l.connect(2)
			l.Crash(2)
			time.Sleep(100 * time.Millisecond)
		}, []int{1}, nil},
		"it moves": {func(l *lamp) {
			l.connect(1)()
			time.AfterFunc(time.Second, func() { l.connect(2) })
		}, []int{2}, nil},
		"a crash during the command": {func(l *lamp) {
			l.connect(1)
			l.connect(2)
			time.AfterFunc(time.Second/2, func() { l.Crash(2) })
		}, []int{2}, mesh.ErrDown},
	}

	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := &lamp{t: t, ranOn: make(chan int, 100)}
				l.Cluster = clustertest.Start(t, 3, clustertest.Options{Setup: l.setup})
				l.Delay(time.Millisecond)
				tt.prepare(l)

				_, err := callDevice(t.Context(), l.Node(0).Supervisor, l.online[0], Command{Device: "lamp"})
				var ranOn []int
				for len(l.ranOn) > 0 {
					ranOn = append(ranOn, <-l.ranOn)
				}
				if !slices.Equal(ranOn, tt.ranOn) || !errors.Is(err, tt.want) {
					t.Errorf("it ran on the nodes %v, and returned %v; want %v and %v", ranOn, err, tt.ranOn, tt.want)
				}
			})
		})
	}
}
