//go:build linux

package bench

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"runtime"
	"runtime/metrics"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/child"
	"github.com/libcluster-go/cluster/keyed"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/web"
)

type holderConfig struct {
	Bind, HTTP string
	Hosts      []string
	Size       int // the size of a value in bytes; zero means counters
}

// A holder is a node with one map, which takes a benchmark's commands over HTTP.
type holder struct {
	sup     *cluster.Supervisor
	change  func(ctx context.Context, key string) error
	keys    []string     // the first ones that fill has made
	tried   int          // how many keys newKeys has looked at
	slowest atomic.Int64 // how long the slowest probe took, in nanoseconds
}

// serveHolder reports once it has joined.
func serveHolder(ctx context.Context, config holderConfig) error {
	sup, err := cluster.New([]cluster.Topology{{Name: "bench", Strategy: static.Strategy{Hosts: config.Hosts}}},
		cluster.WithMesh(mesh.Config{Secrets: []string{secret}, Bind: config.Bind}))
	if err != nil {
		return err
	}

	h := &holder{sup: sup}
	if config.Size == 0 {
		h.change, err = newChange(sup, func(n *int64) error { *n++; return nil })
	} else {
		h.change, err = newChange(sup, func(s *string) error { *s = strings.Repeat("x", config.Size); return nil })
	}
	if err != nil {
		return err
	}

	go func() {
		if sup.WaitMembers(ctx, len(config.Hosts)) == nil {
			child.Report(true)
		}
	}()
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		values, _ := strconv.Atoi(r.FormValue("values"))
		result, err := h.run(ctx, r.URL.Path[1:], values)
		if err != nil {
			log.Fatal(r.URL, ": ", err)
		}
		fmt.Fprintln(w, result)
	})
	return web.Serve(ctx, sup, &http.Server{Addr: config.HTTP, Handler: handler}, web.Options{Delay: 5 * time.Second})
}

func newChange[V any](sup *cluster.Supervisor, f func(*V) error) (func(context.Context, string) error, error) {
	values, err := keyed.New(sup, "values", keyed.Options[V]{IdleTimeout: time.Hour})
	return func(ctx context.Context, key string) error { return values.Do(ctx, key, f) }, err
}

func (h *holder) run(ctx context.Context, command string, values int) (float64, error) {
	switch command {
	case "fill":
		return h.fill(ctx, values)
	case "do":
		return h.timeDo(ctx, values)
	case "held":
		return float64(h.sup.Status().Maps[0].Held), nil
	case "memory":
		return liveBytes(), nil
	case "drain":
		return 0, h.sup.Drain(ctx)
	case "peak-in-drain":
		return h.peakInDrain(ctx)
	case "start-probe":
		go h.probe(ctx)
		return 0, nil
	case "slowest-probe":
		time.Sleep(100 * time.Millisecond) // lets a probe that was held up end
		return milliseconds(time.Duration(h.slowest.Swap(0))), nil
	}
	return 0, fmt.Errorf("there is no command %q", command)
}

// fill changes values that this node owns, as a route would make it do. No other node uses the same keys. It returns
// the nanoseconds for one call, without the search for such keys.
func (h *holder) fill(ctx context.Context, values int) (float64, error) {
	var took time.Duration
	for left := values; left > 0; left -= counterKeys {
		keys, err := h.newKeys(min(left, counterKeys))
		if err != nil {
			return 0, err
		}
		if h.keys == nil {
			h.keys = keys
		}

		began := time.Now()
		for _, key := range keys {
			if err := h.change(ctx, key); err != nil {
				return 0, err
			}
		}
		took += time.Since(began)
	}
	return float64(took) / float64(values), nil
}

// newKeys returns unused keys that this node owns.
func (h *holder) newKeys(count int) ([]string, error) {
	_, port, _ := strings.Cut(string(h.sup.Mesh().Self()), ":")
	keys := make([]string, 0, count)
	for ; len(keys) < count; h.tried++ {
		key := port + "-" + strconv.Itoa(h.tried)
		owner, err := h.sup.Owner(key)
		if err != nil {
			return nil, err
		}
		if owner.Self {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// timeDo returns the nanoseconds for one call.
func (h *holder) timeDo(ctx context.Context, calls int) (float64, error) {
	began := time.Now()
	for i := range calls {
		if err := h.change(ctx, h.keys[i%len(h.keys)]); err != nil {
			return 0, err
		}
	}
	return float64(time.Since(began)) / float64(calls), nil
}

// probe changes one local value each millisecond.
func (h *holder) probe(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
		began := time.Now()
		if err := h.change(ctx, h.keys[0]); err != nil {
			log.Fatal(err)
		}
		if took := int64(time.Since(began)); took > h.slowest.Load() {
			h.slowest.Store(took)
		}
	}
}

func (h *holder) peakInDrain(ctx context.Context) (peak float64, err error) {
	drained := make(chan error)
	go func() { drained <- h.sup.Drain(ctx) }()
	for {
		peak = max(peak, liveBytes())
		select {
		case err := <-drained:
			return peak, err
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// liveBytes collects the garbage, and returns the size of the live heap and the stacks.
func liveBytes() float64 {
	runtime.GC()
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(samples)
	return float64(samples[0].Value.Uint64() + samples[1].Value.Uint64())
}
