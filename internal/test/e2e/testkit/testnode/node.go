//go:build linux

package testnode

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"hash/maphash"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"runtime/metrics"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/fromurl"
	"github.com/libcluster-go/cluster/transport/mesh"
	"golang.org/x/sync/errgroup"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

type node struct {
	cfg     Config
	parsers map[string]fromurl.Parser
	sup     *cluster.Supervisor
	work    *errgroup.Group
	ids     maphash.Seed    // the seed for the IDs of conversations
	goAhead <-chan struct{} // closed at GoAhead
	changed async.Signal    // asks for a report

	mu          sync.Mutex
	report      Report
	sent, heard map[uint64]uint64 // the latest message's number, by conversation
}

// Main runs a node and exits, if [Start] has started this process. TestMain calls it first. The parsers are for
// Config.URL, so that a suite links only the strategies that it uses.
func Main(parsers map[string]fromurl.Parser) {
	program.Main(func(ctx context.Context, cfg Config) error {
		n := &node{
			cfg: cfg, parsers: parsers, ids: maphash.MakeSeed(), sent: map[uint64]uint64{}, heard: map[uint64]uint64{},
			report: Report{
				Lost: map[cluster.Node]int{}, FirstLost: map[cluster.Node]time.Time{},
				Heard: map[cluster.Node]time.Time{}, Failed: map[cluster.Node]string{},
				Copies: make([]uint8, cfg.Tasks+1), Counts: make([][]int, cfg.Counters),
			},
		}
		n.work, ctx = errgroup.WithContext(ctx)
		return n.run(ctx)
	})
}

func (n *node) run(ctx context.Context) error {
	for path, replacement := range n.cfg.Mounts { // ip netns exec has made a mount namespace
		if err := syscall.Mount(replacement, path, "", syscall.MS_BIND, ""); err != nil {
			return err
		}
	}
	n.sup = testutil.MustGet(n.newSupervisor())
	n.sup.SetReady(!n.cfg.Unready)
	n.obeySignals(ctx)
	if err := errors.Join(n.answer(), n.startWork(ctx), n.start(ctx)); err != nil {
		return err
	}
	n.work.Go(func() error { n.followLinks(ctx); return nil })
	n.work.Go(func() error { n.followMembers(ctx); return nil })
	n.work.Go(func() error { return n.sendReports(ctx) })

	<-ctx.Done()
	defer n.sendReport()
	return errors.Join(n.stop(context.WithoutCancel(ctx)), n.work.Wait())
}

func (n *node) newSupervisor() (*cluster.Supervisor, error) {
	if n.cfg.OwnConnect {
		return cluster.New([]cluster.Topology{withPool(n.topologies()[0])})
	}

	n.report.Secrets = n.readSecrets()
	settings := mesh.Config{Secrets: strings.Fields(n.report.Secrets), DownAfter: n.cfg.DownAfter, Advertise: n.cfg.Advertise}
	settings.Heartbeat = n.cfg.Heartbeat
	if c := n.cfg.Certificate; c != nil {
		pool := x509.NewCertPool()
		for _, root := range c.Roots {
			pool.AppendCertsFromPEM(root)
		}
		own := testutil.MustGet(tls.X509KeyPair(c.Own, c.Key))
		settings.TLS = &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: pool, ClientCAs: pool}
	}

	options := []cluster.Option{cluster.WithMesh(settings)}
	if n.cfg.Lease != "" {
		options = append(options, cluster.WithLease(fileLease(n.cfg.Lease)))
	}
	if n.cfg.Grace > 0 {
		options = append(options, cluster.WithRemoveGrace(n.cfg.Grace))
	}
	return cluster.New(n.topologies(), options...)
}

func (n *node) readSecrets() string {
	if n.cfg.Secrets == "" {
		return ""
	}
	return string(testutil.MustGet(os.ReadFile(n.cfg.Secrets)))
}

func (n *node) obeySignals(ctx context.Context) {
	on := func(s syscall.Signal, do func()) <-chan struct{} {
		signaled, _ := signal.NotifyContext(context.WithoutCancel(ctx), s)
		context.AfterFunc(signaled, do)
		return signaled.Done()
	}
	n.goAhead = on(GoAhead, func() {
		n.sup.SetReady(true)
		n.checkLateStreams(ctx)
	})
	on(StopSupervisor, func() {
		n.sup.Stop()
		n.update(func(r *Report) { r.Stopped = true })
	})
	on(DelistFirst, func() {
		if err := n.sup.SetTopology(list(n.cfg.Hosts[1:])); err != nil {
			panic(err)
		}
	})
}

// start starts the supervisor, and the HTTP server if there is one.
func (n *node) start(ctx context.Context) error {
	server := &http.Server{Addr: ":8080", ReadHeaderTimeout: time.Minute}
	if n.cfg.Routes {
		server.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, n.sup.Mesh().Self().Host()) })
		route := web.Route{Pattern: "/", Key: func(r *http.Request) string { return r.URL.Path }}
		n.work.Go(func() error { return web.Serve(ctx, n.sup, server, web.Options{Routes: []web.Route{route}}) })
		return nil
	}
	if n.cfg.Probe {
		server.Handler = statushttp.ReadinessHandler(n.sup)
		listener := listen(ctx, server.Addr)
		go func() { _ = server.Serve(listener) }() // ends with the process
	}
	return n.sup.Start()
}

// stop ends the supervisor, and ignores missing confirmations of unstable hosts.
func (n *node) stop(ctx context.Context) error {
	if n.cfg.Shutdown {
		return n.sup.Shutdown(ctx)
	}

	err := inside.Stop(n.sup)
	stop, ok := errors.AsType[*linkapi.StopError](err)
	if !ok || stop.Unhandled > 0 {
		return err
	}
	unstable := n.cfg.Hosts[len(n.cfg.Hosts)-n.cfg.Unstable:]
	for _, peer := range stop.Unconfirmed {
		if !slices.Contains(unstable, peer.Host()) {
			return err
		}
	}
	return nil
}

// note changes the report. The test learns of that with the next one.
func (n *node) note(change func(*Report)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(&n.report)
}

// update changes the report, and has it sent.
func (n *node) update(change func(*Report)) {
	n.note(change)
	n.changed.Broadcast()
}

// sendReports reports until ctx is done, and applies changes of the secrets.
func (n *node) sendReports(ctx context.Context) error {
	interval := 500 * time.Millisecond // dozens of nodes may wait side by side
	if n.cfg.Talk > 0 || n.cfg.Values {
		interval = 100 * time.Millisecond // these tests measure times
	}

	for tick := time.Tick(interval); ctx.Err() == nil; {
		changed := n.changed.Next()
		if secrets := n.readSecrets(); secrets != n.report.Secrets {
			if err := n.sup.Mesh().SetSecrets(strings.Fields(secrets)); err != nil && ctx.Err() == nil {
				return err
			}
			n.note(func(r *Report) { r.Secrets = secrets })
		}
		n.sendReport()

		select {
		case <-changed:
		case <-tick:
		case <-ctx.Done():
		}
	}
	return nil
}

func (n *node) sendReport() {
	status, self := layer.CoreOf(n.sup).Status(), n.sup.Mesh().Self()
	reason, inMajority := n.sup.Members().Self().Reason, n.sup.InMajority()
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(heap)
	_, peak, _ := strings.Cut(string(testutil.MustGet(os.ReadFile("/proc/self/status"))), "VmHWM:")
	descriptors := len(testutil.MustGet(os.ReadDir("/proc/self/fd")))
	var failed []linkapi.Tombstone
	if control := inside.Control(n.sup); control != nil {
		failed = control.Snapshot().Failed
	}

	n.note(func(r *Report) {
		r.Descriptors = descriptors
		for _, t := range failed {
			if t.End == linkapi.EndReset && !slices.Contains(r.Crashed, t.Node) {
				r.Crashed = append(r.Crashed, t.Node)
			}
		}
		r.Self, r.Reason, r.NotReady, r.InMajority = self, reason, status.NotReady, inMajority
		r.Goroutines, r.Heap = runtime.NumGoroutine(), heap[0].Value.Uint64()
		r.PeakMemory = testutil.MustGet(strconv.Atoi(strings.Fields(peak)[0]))
		r.Linked, r.Aliased, r.UnlinkedPairs = map[cluster.Node]time.Time{}, 0, status.Apart
		for _, l := range status.LinkDetails {
			r.Linked[l.Node] = l.Since
			r.Aliased += min(len(l.Names), 1)
		}
		for _, m := range status.Maps {
			r.Values = m.Held
		}
		child.Report(r)
	})
}

// followLinks sends traffic to every node while it is linked, and counts the links that begin and end.
func (n *node) followLinks(ctx context.Context) {
	hush := map[cluster.Node]func(){}
	begin := func(to cluster.Node) {
		hush[to] = n.startTraffic(ctx, to)
		n.update(func(r *Report) { r.Ups++ })
	}
	for e := range n.sup.Events(ctx) {
		switch e.Kind {
		case cluster.CurrentLinks:
			for _, link := range e.Links {
				begin(link.Node)
			}
		case cluster.NodeConnected:
			begin(e.Node)
		case cluster.NodeDisconnected:
			lost := time.Now() // before hush, which waits for the senders
			hush[e.Node]()
			delete(hush, e.Node)
			n.update(func(r *Report) {
				if r.Lost[e.Node] == 0 {
					r.FirstLost[e.Node] = lost
				}
				r.Lost[e.Node]++
				r.Downs++
			})
		default:
		}
	}
	for _, stop := range hush {
		stop()
	}
}

func (n *node) followMembers(ctx context.Context) {
	for members := range n.sup.WatchMembers(ctx) {
		owners, _ := members.Owners(jobName, members.Len())
		n.update(func(r *Report) {
			r.Members, r.Ready, r.Rank = members.Len(), members.Filter(isLinkedAndReady).Len(), nil
			for _, owner := range owners {
				r.Rank = append(r.Rank, owner.Node)
			}
		})
	}
}

func isLinkedAndReady(m cluster.Member) bool { return m.Linked && m.State == cluster.Ready }
