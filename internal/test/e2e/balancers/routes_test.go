//go:build linux

package balancers_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/libcluster-go/cluster/internal/test/testutil"
)

type socket struct {
	conn             *websocket.Conn
	id, entry, owner string
}

func (s *site) dialSocket(entry string, room int) socket {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), patience)
	defer cancel()
	id := fmt.Sprint(s.lastID.Add(1))
	address := fmt.Sprintf("ws://%s/rooms/%d/socket?id=%s", entry, room, id)
	conn, _, err := websocket.Dial(ctx, address, nil) //nolint:bodyclose // conn has it
	testutil.Must(s, err)
	s.Cleanup(func() { conn.CloseNow() })

	_, owner, err := conn.Read(ctx)
	testutil.Must(s, err)
	return socket{conn, id, entry, string(owner)}
}

func TestWebSocketsInARollingRestart(t *testing.T) {
	s := newSite(t, 4, 0)
	open := map[socket]chan error{}
	for i := range 60 {
		ws, ended := s.dialSocket(s.configs[i%3].HTTP, i), make(chan error, 1)
		open[ws] = ended
		go func() {
			_, _, err := ws.conn.Read(s.Context())
			ended <- err
		}()
	}

	onlyEntry := 0
	for i, stopping := range s.configs[:3] {
		s.restart(i)
		for ws, ended := range open {
			if ws.entry != stopping.HTTP && ws.owner != stopping.HTTP {
				if len(ended) > 0 {
					t.Errorf("%+v ended when node %d stopped", ws, i)
				}
				continue
			}

			if err := <-ended; websocket.CloseStatus(err) != websocket.StatusServiceRestart {
				t.Errorf("%+v ended with %v", ws, err)
			}
			testutil.Await(s, patience, `"left" of `+ws.id, func() bool { return s.count(s.left, ws.id) == 1 })
			delete(open, ws)
			if ws.owner != stopping.HTTP {
				onlyEntry++
			}
		}
	}
	if len(open) > 0 || onlyEntry == 0 {
		t.Errorf("%d sockets are open, and %d lost only their entry; want none and some", len(open), onlyEntry)
	}
}

// occupy sends requests that take a while, and returns once all run.
func (s *site) occupy(entry string, room, n int, pause string) <-chan answer {
	s.Helper()
	answers := make(chan answer, n)
	for range n {
		r := s.newRequest("POST", entry, room, "pause="+pause, nil)
		go func() { answers <- s.send(r) }()
		testutil.Await(s, patience, "a handler", func() bool { return s.count(s.runs, idOf(r)) > 0 })
	}
	return answers
}

func TestGetThatPanicsRunsOnce(t *testing.T) {
	s := newSite(t, 3, 0)
	entry, room := s.forwarded()
	answers := s.occupy(entry, room, 20, "10s")
	for range 20 { // each leaves an idle stream
		<-answers
	}

	r := s.newRequest("GET", entry, room, "panic", nil)
	if got, runs := s.send(r), s.allRuns()[idOf(r)]; got.code != http.StatusBadGateway || runs != 1 {
		t.Errorf("got %d after %d runs; want 502 after one", got.code, runs)
	}
}

func TestCopiedHeadersGainNothing(t *testing.T) {
	s := newSite(t, 4, 0)
	entry, room := s.forwarded()

	var copied http.Header
	testutil.Must(s, json.Unmarshal([]byte(s.send(request("GET", "http://"+entry+"/observer", nil)).text), &copied))
	if !strings.Contains(fmt.Sprint(copied), "remote") {
		t.Fatalf("a forwarded request has the headers %v; want the client's address among them", copied)
	}

	for _, c := range s.configs[:3] {
		s.client.CloseIdleConnections() // so the client has a new address
		var local string
		r := s.newRequest("GET", c.HTTP, room, "", nil).WithContext(httptrace.WithClientTrace(t.Context(),
			&httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) { local = i.Conn.LocalAddr().String() }}))
		r.Header = copied
		if got := s.send(r); got.Node != s.configs[1].HTTP || got.RemoteAddr != local {
			t.Errorf("got %+v; want the owner to see %s", got, local)
		}
	}
}

// peakMemory returns the most kilobytes that a node has had resident.
func (s *site) peakMemory(i int) (kB int) {
	s.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.nodes[i].PID()))
	testutil.Must(s, err)
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	_, err = fmt.Sscan(rest, &kB)
	testutil.Must(s, err)
	return kB
}

func TestLargeUpload(t *testing.T) {
	const size = 100_000_000
	s := newSite(t, 3, 0)
	entry, room := s.forwarded()
	zeros, err := os.Open("/dev/zero")
	testutil.Must(s, err)
	defer zeros.Close()

	before := []int{s.peakMemory(0), s.peakMemory(1)}
	if got := s.send(s.newRequest("POST", entry, room, "", io.LimitReader(zeros, size))); got.Bytes != size {
		t.Fatalf("got %+v; want %d bytes", got, size)
	}
	for i := range before {
		grown := s.peakMemory(i) - before[i]
		t.Logf("node %d has grown by %d kB", i, grown)
		if grown > 30_000 {
			t.Error("want at most 30 MB")
		}
	}
}

func TestKilledOwner(t *testing.T) {
	s := newSite(t, 3, 0)
	entry, room := s.forwarded()
	idle, sent := s.occupy(entry, room, 10, "3s"), s.occupy(entry, room, 5, "1m")
	for range 10 {
		<-idle
	}

	s.nodes[1].Kill()
	for range 5 {
		if got := <-sent; got.code != http.StatusBadGateway {
			t.Errorf("a request that was sent got %+v; want 502", got)
		}
	}
	var later sync.WaitGroup
	for range 50 {
		later.Go(func() {
			if got := s.send(s.newRequest("POST", entry, room, "", strings.NewReader("body"))); got.Bytes != 4 {
				t.Errorf("a later request got %+v; want its body handled", got)
			}
		})
	}
	later.Wait()
}

func TestSilentOwner(t *testing.T) {
	s := newSite(t, 3, 0)
	entry, room := s.forwarded() // leaves an idle stream, which the first request takes
	testutil.Must(s, s.nodes[1].Signal(syscall.SIGSTOP))

	var requests sync.WaitGroup
	for i := range 14 {
		time.Sleep(time.Second)
		requests.Go(func() {
			want, began := http.StatusOK, time.Now()
			if i == 0 {
				want = http.StatusBadGateway
			}
			got := s.send(s.newRequest("POST", entry, room, "", nil))
			if took := time.Since(began); got.code != want || took > 15*time.Second {
				t.Errorf("request %d got %+v after %s; want %d within 15s", i, got, took, want)
			}
		})
	}
	requests.Wait()
}

// A socket moves when its entry stops, when its room moves away, and when the room comes back.
func TestWebSocketsBehindAStickyBalancer(t *testing.T) {
	s := newSite(t, 3, 5*time.Second)
	s.startBalancer("HAProxy", strings.Replace(configOf(t, "HAProxy"), "balance roundrobin", "balance source", 1))

	var reconnections [30]atomic.Int64
	var clients sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer clients.Wait()
	defer cancel()
	for room := range reconnections {
		conn, address := s.dialSocket(s.front, room).conn, fmt.Sprintf("ws://%s/rooms/%d/socket", s.front, room)
		clients.Go(func() {
			for ctx.Err() == nil {
				for err := error(nil); conn != nil && err == nil; {
					_, _, err = conn.Read(ctx)
				}
				time.Sleep(100 * time.Millisecond)
				reconnections[room].Add(1)
				conn, _, _ = websocket.Dial(ctx, address, nil) //nolint:bodyclose // conn has it
			}
		})
	}

	for i := range s.nodes { // one of them is the entry of all sockets
		s.restart(i)
		time.Sleep(4 * time.Second) // until HAProxy uses the node again
		var counts []int64
		for room := range reconnections {
			counts = append(counts, reconnections[room].Swap(0))
		}
		if t.Logf("in the restart of node %d, the sockets reconnected %v times", i, counts); slices.Max(counts) > 3 {
			t.Error("want at most 3")
		}
	}
}
