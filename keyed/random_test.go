package keyed_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/test/long"
	"github.com/libcluster-go/cluster/internal/testnet"
	"github.com/libcluster-go/cluster/keyed"
	"github.com/libcluster-go/cluster/rpc"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/web"
)

// TestRandomSchedules makes orderly changes to a cluster under load, three at once. The seed fixes the changes, but not
// the order of goroutines.
func TestRandomSchedules(t *testing.T) {
	for seed := range scale(4, 1000) {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			if seed > 1 {
				long.Test(t)
			}
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := &world{t: t, withSave: seed%2 == 1, resets: seed%5 == 2}
				if w.run(seed); len(w.history.problems) > 0 {
					t.Errorf("%.2000s", strings.Join(w.history.problems, "\n"))
				}
			})
		})
	}
}

func TestRandomSchedulesFindPlantedFaults(t *testing.T) {
	long.Test(t)
	faults := []string{"wants are ignored", "copies aren't dropped", "lists are empty"}
	for _, fault := range faults[:scale(1, len(faults))] {
		found := false
		for seed := 0; seed < 10 && !found; seed++ {
			synctest.Test(t, func(t *testing.T) {
				w := &world{t: t, fault: fault, withSave: fault == "wants are ignored"}
				w.run(seed)
				found = strings.Contains(fmt.Sprint(w.history.problems), "wrong value")
			})
		}
		if !found {
			t.Errorf("ten schedules haven't found that %s", fault)
		}
	}
}

// A world is a changing cluster. Calls come through routes, through CallOwner, and without routing.
type world struct {
	t        *testing.T
	withSave bool
	resets   bool // connections are reset, which may fail routed calls, so there are none
	fault    string

	net     *testnet.Network
	client  *http.Client
	method  rpc.Method[call, int]
	db      database
	history history

	mu     sync.Mutex
	listed []cluster.Node
	nodes  []*node // those that get requests
	hosts  int

	latest sync.Map // the last *node at each address
}

type node struct {
	ip     string
	sup    *cluster.Supervisor
	values *keyed.Map[int]
	calls  sync.WaitGroup
	stop   func()
}

func (w *world) with(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) run(seed int) {
	r := rand.New(rand.NewPCG(uint64(seed), 0))
	w.net, w.method.Name = testnet.NewNetwork(w.t), "call"
	w.history.values, w.history.ran = map[string][]int{}, map[int]int{}
	outside := w.net.Boot("192.0.2.1").TCP()
	w.client = &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, addr string) (net.Conn, error) { return outside.Dial(ctx, addr) },
	}}
	for range 2 + r.IntN(3) {
		w.start("")
	}

	ctx, stopLoad := context.WithCancel(context.Background())
	var load, changes sync.WaitGroup
	delay := time.Millisecond << r.IntN(6)
	load.Go(func() { w.disturb(ctx, delay) })
	for range 8 {
		load.Go(func() { w.callAtRandom(ctx) })
	}
	for range 3 {
		r := rand.New(rand.NewPCG(r.Uint64(), 0))
		changes.Go(func() {
			for range 3 {
				w.change(r)
			}
		})
	}
	changes.Wait()
	stopLoad()
	load.Wait()

	for _, key := range slices.Collect(maps.Keys(w.history.values)) {
		load.Go(func() { w.call(key, "view", "unrouted") })
	}
	load.Wait()
	for _, n := range w.nodes {
		changes.Go(n.stop)
	}
	changes.Wait()
	if n := w.db.overlaps.Load(); n > 0 {
		w.history.problem("%d calls of Load or Save have overlapped", n)
	}
	time.Sleep(time.Minute) // for the last connections
}

// callAtRandom uses hot keys, cold keys, and new keys for which several nodes race.
func (w *world) callAtRandom(ctx context.Context) {
	pick := func(all ...string) string { return all[rand.N(len(all))] }
	for ctx.Err() == nil {
		key := pick(fmt.Sprint("hot", rand.N(3)), fmt.Sprint("cold", rand.N(60)), fmt.Sprint(time.Now().UnixMilli()/300))
		way := pick("unrouted", "impatient")
		if !w.resets {
			way = pick(way, "route", "CallOwner")
		}
		w.call(key, pick("write", "write", "write", "write", "view", "view", "delete"), way)
		time.Sleep(rand.N(100 * time.Millisecond))
	}
}

func (w *world) call(key, kind, way string) {
	var n *node
	w.with(func() { n = w.nodes[rand.N(len(w.nodes))]; n.calls.Add(1) })
	defer n.calls.Done()

	timeout := 30 * time.Second
	if way == "impatient" {
		timeout = 1 + rand.N(time.Millisecond<<rand.N(7))
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	var result int
	var err error
	c := w.history.begin(key, kind)
	switch way {
	case "route":
		result, err = w.post(n, c)
	case "CallOwner":
		result, err = w.method.CallOwner(ctx, n.sup, key, c)
	default:
		result, err = w.perform(ctx, n, c)
	}

	gaveUp := way == "impatient" && errors.Is(err, context.DeadlineExceeded)
	if err != nil && !gaveUp {
		w.history.problem("%+v at %s, %s: %v", c, n.ip, way, err)
		return
	}
	w.history.end(c, result, gaveUp)
}

func (w *world) post(n *node, c call) (int, error) {
	response, err := w.client.Post("http://"+n.ip+"/"+c.Key, "", bytes.NewReader(must(json.Marshal(c))))
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return strconv.Atoi(string(body))
}

func (w *world) perform(ctx context.Context, n *node, c call) (read int, err error) {
	look := func(value *int) {
		read = *value
		time.Sleep(rand.N(time.Millisecond))
		w.history.run(c, read)
	}
	if c.Kind == "view" {
		if _, err = n.values.View(ctx, c.Key, look); errors.Is(err, keyed.ErrNotFound) {
			return 0, nil
		}
		return read, err
	}

	err = n.values.Do(ctx, c.Key, func(value *int) error {
		look(value)
		if c.Kind == "delete" {
			w.db.rows.Delete(c.Key)
			return keyed.Delete
		}
		*value = c.ID
		return nil
	})
	return read, err
}

// start starts a node, at a new address if ip is empty.
func (w *world) start(ip string) {
	w.with(func() {
		if ip == "" {
			w.hosts++
			ip = fmt.Sprint("10.0.0.", w.hosts)
		}
		w.listed = append(w.listed, cluster.Node(ip))
	})
	host := w.net.Boot(ip)
	source := cluster.Poll(time.Second, func(context.Context, cluster.Node) (all []cluster.Node, _ error) {
		w.with(func() { all = slices.Clone(w.listed) })
		return all, nil
	})
	log := slog.New(slog.NewTextHandler(w.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("self", ip)
	sup := must(cluster.New([]cluster.Topology{{Name: "test", Strategy: source}}, cluster.WithLogger(log),
		cluster.WithMesh(host.Config(mesh.Config{Advertise: ip})), cluster.WithRemoveGrace(2*time.Second)))

	var options keyed.Options[int]
	if w.withSave {
		options = w.db.options(time.Second)
	}
	n := &node{ip: ip, sup: sup, values: must(keyed.New(sup, "values", options))}
	w.latest.Store(ip, n)
	if w.fault != "" {
		keyed.PlantFault(n.values, w.fault)
	}
	w.serve(n, must(host.TCP().Listen(context.Background(), ip+":80")))
	must(0, sup.WaitReady(context.Background()))
	w.put(n)
}

func (w *world) serve(n *node, listener net.Listener) {
	routed := func(ctx context.Context, c call) (int, error) {
		if rand.N(3) == 0 {
			time.Sleep(rand.N(400 * time.Millisecond)) // so that keys move between the route and Do
		}
		if rand.N(50) == 0 {
			time.Sleep(3 * time.Second) // longer than a removed node lingers
		}
		return w.perform(ctx, n, c)
	}
	must(0, w.method.Serve(n.sup, routed))
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var c call
		must(0, json.NewDecoder(r.Body).Decode(&c))
		if result, err := routed(r.Context(), c); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		} else {
			fmt.Fprint(w, result)
		}
	})}

	route := web.Route{Pattern: "/{key}", Key: func(r *http.Request) string { return r.PathValue("key") }}
	ctx, cancel := context.WithCancel(context.Background())
	served := make(chan error)
	go func() {
		served <- web.Serve(ctx, n.sup, server, web.Options{Listener: listener, Routes: []web.Route{route}})
	}()
	n.stop = func() {
		cancel()
		if err := <-served; err != nil {
			w.history.problem("stopping %s: %v", n.ip, err)
		}
		w.unlist(n)
	}
}

func (w *world) put(n *node) { w.with(func() { w.nodes = append(w.nodes, n) }) }

func (w *world) unlist(n *node) {
	w.with(func() { w.listed = slices.DeleteFunc(w.listed, func(l cluster.Node) bool { return string(l) == n.ip }) })
}

// take takes a node out of the balancer, unless it is the last. It still gets the requests for its keys.
func (w *world) take(r *rand.Rand) (n *node) {
	w.with(func() {
		if len(w.nodes) > 1 {
			i := r.IntN(len(w.nodes))
			n = w.nodes[i]
			w.nodes = slices.Delete(w.nodes, i, i+1)
		}
	})
	if n != nil {
		n.calls.Wait()
	}
	return n
}

// change makes one orderly change.
func (w *world) change(r *rand.Rand) {
	pause := func(limit time.Duration) { time.Sleep(time.Duration(r.Int64N(int64(limit)))) }
	pause(500 * time.Millisecond)
	kind := []string{"join", "surge", "drain", "restart", "flap", "remove", "relist"}[r.IntN(7)]
	if kind == "join" || kind == "surge" {
		if w.start(""); kind == "join" {
			return
		}
	}
	n := w.take(r)
	if n == nil {
		w.start("")
		return
	}
	w.t.Log(time.Now().Format("04:05.000"), kind, n.ip)

	switch kind {
	case "flap":
		for i := range 2 + 2*r.IntN(5) {
			n.sup.SetReady(i%2 == 1)
			pause(time.Millisecond << r.IntN(10))
		}
		w.put(n)
	case "remove", "relist":
		w.unlist(n)
		for i := 0; n.sup.Members().Len() > 1 && i < 200; i++ {
			time.Sleep(100 * time.Millisecond)
		}
		if kind == "remove" {
			n.stop()
			return
		}
		w.with(func() { w.listed = append(w.listed, cluster.Node(n.ip)) })
		must(0, n.sup.WaitReady(context.Background()))
		w.put(n)
	case "restart":
		n.stop()
		w.start(n.ip)
	default:
		n.stop()
	}
}

// disturb varies the delay, and stalls single links, so that nodes learn of changes at different times.
func (w *world) disturb(ctx context.Context, delay time.Duration) {
	for ctx.Err() == nil {
		w.net.Delay(rand.N(delay))
		var a, b string
		w.with(func() { a, b = string(w.listed[rand.N(len(w.listed))]), string(w.listed[rand.N(len(w.listed))]) })
		if a != b {
			w.net.Cut(a, b)
		}
		time.Sleep(rand.N(200 * time.Millisecond))
		if w.resets && a != b && rand.N(10) == 0 && !w.redials(a, b) && !w.redials(b, a) {
			w.net.Reset(a, b) // loses what the stall has held up
		}
		w.net.Heal()
	}
}

// redials reports whether one node is replacing its lost link with another node. To reset that attempt too can split
// the cluster, which is no orderly change; see TestWhichResetsAreASplit.
func (w *world) redials(from, to string) bool {
	n, ok := w.latest.Load(from)
	if !ok {
		return false
	}
	records := hidden.Get(n.(*node).sup).Transport.Snapshot().Records
	return slices.ContainsFunc(records, func(r contract.Record) bool { return r.Node.Host() == to && r.Redialling })
}
