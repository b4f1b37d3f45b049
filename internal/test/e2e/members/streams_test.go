//go:build linux

package members_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/child"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/web"

	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
)

const (
	streamerRole = "streamer"
	streamTime   = 30 * time.Second // longer than a forwarding stream may be silent
)

// runStreamer answers each request on the owner of its path, with a dot at the interval "every". After streamTime
// it writes "end". It reports once that it is ready.
func runStreamer(ctx context.Context, hosts []string) error {
	sup, err := cluster.New([]cluster.Topology{{Name: "streamers", Strategy: static.Strategy{Hosts: hosts}}})
	if err != nil {
		return err
	}

	server := &http.Server{Addr: ":8080", ReadHeaderTimeout: patience}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Node", string(sup.Members().Self().Node))
		every, _ := time.ParseDuration(r.FormValue("every"))
		for began := time.Now(); time.Since(began) < streamTime; {
			fmt.Fprint(w, ".")
			http.NewResponseController(w).Flush()
			select {
			case <-time.After(every):
			case <-web.Moved(r.Context()):
				return
			}
		}
		fmt.Fprint(w, "end")
	})
	go func() { child.Report(sup.WaitMembers(ctx, len(hosts)) == nil) }()
	byPath := web.Route{Pattern: "/", Key: func(r *http.Request) string { return r.URL.Path }}
	return web.Serve(ctx, sup, server, web.Options{Routes: []web.Route{byPath}})
}

func TestForwardedStreamsSurvive(t *testing.T) {
	t.Parallel()
	testutil.SkipUnlessFull(t)

	const entry, owner = 0, 1
	for name, tt := range map[string]struct {
		every  time.Duration
		loss   int   // percent
		frozen []int // one after the other, for 7 s each
	}{
		"busy with packet loss":  {every: 100 * time.Millisecond, loss: 5},
		"quiet with packet loss": {every: streamTime, loss: 5},
		"busy with freezes":      {every: 100 * time.Millisecond, frozen: []int{owner, entry}},
		"quiet with freezes":     {every: streamTime, frozen: []int{owner, entry}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			net := hosts.New(t, 2)
			nodes := []*child.Process{startWorker(t, streamerRole, net, entry), startWorker(t, streamerRole, net, owner)}
			for _, node := range nodes {
				awaitWorker(t, node)
			}

			var readers sync.WaitGroup
			defer readers.Wait()
			for _, stream := range openStreams(t, net.Hosts[entry], net.Hosts[owner], tt.every) {
				readers.Go(func() {
					if body, err := io.ReadAll(stream); err != nil || !strings.HasSuffix(string(body), "end") {
						t.Errorf("got %q, %v; want the whole response", body, err)
					}
				})
			}

			net.Lose(tt.loss, net.Hosts...)
			for _, i := range tt.frozen {
				time.Sleep(5 * time.Second)
				freeze(t, nodes[i], 7*time.Second)
			}
		})
	}
}

// openStreams returns the bodies of some responses that entry forwards from owner.
func openStreams(t *testing.T, entry, owner *hosts.Host, every time.Duration) (streams []io.Reader) {
	t.Helper()
	client := &http.Client{Timeout: patience, Transport: &http.Transport{DialContext: entry.Dial, DisableKeepAlives: true}}
	for key := range 30 {
		response, err := client.Get(fmt.Sprintf("http://%s:8080/%d?every=%s", entry.IPv4, key, every))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { response.Body.Close() })
		if strings.Contains(response.Header.Get("Node"), owner.IPv4.String()) {
			streams = append(streams, response.Body)
		}
	}
	if len(streams) == 0 {
		t.Fatal("no request was forwarded")
	}
	return streams
}

func freeze(t *testing.T, p *child.Process, d time.Duration) {
	t.Helper()
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	time.Sleep(d)
	if err := p.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
}
