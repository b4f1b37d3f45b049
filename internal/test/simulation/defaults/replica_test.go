package defaults_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/settings"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/layers/tasks"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport/mesh"
)

const leader = "leader"

// A replica is one run of the service. It's a candidate for the singleton and the tasks, and writes to the keys.
type replica struct {
	world  *world
	ip     string
	host   *testnet.Host
	sup    *cluster.Supervisor
	values *keyed.Map[int]
	cancel context.CancelFunc

	startedAt time.Time

	// The world's mutex guards the rest.
	side                        int
	wasReady                    bool
	frozen, stopping, dead, off bool
	endedAt                     time.Time
}

func (r *replica) String() string { return r.ip }

// A key is the model of one value, which has the number of its last write.
type key struct {
	value     int   // that of the last write that was acknowledged
	reads     []int // what each write has read, even one that failed
	writtenAt time.Time
	lastErr   error

	callers   []*replica // the replicas with a call in progress
	holders   []*replica // the replicas that may store the value: its last writer, and those that have asked for it since
	handedOff bool       // one of them has stopped, so any replica may store it
	mayBeLost bool       // a replica that may have stored it has ended without handing it off
}

func (w *world) jobs() []string {
	if w.hasTasks {
		return []string{leader, "a", "b", "c", "d", "e", "f"}
	}
	return []string{leader}
}

// add starts a replica at a new address.
func (w *world) add(side int) *replica {
	ip := fmt.Sprint("10.0.0.", 1+w.unused[0])
	w.unused = w.unused[1:]
	return w.start(ip, side)
}

func (w *world) start(ip string, side int) *replica {
	ctx, cancel := context.WithCancel(w.t.Context())
	r := &replica{world: w, ip: ip, side: side, cancel: cancel, startedAt: time.Now()}
	w.changeNetwork(func() { w.hosts[ip], w.replicas = r, append(w.replicas, r) })
	w.startedAt = time.Now()
	w.notef("%s starts on side %d", r, side)

	log := slog.New(slog.DiscardHandler)
	if w.verbose {
		log = slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelWarn})).With("self", ip)
	}
	r.host = w.network.Boot(ip)
	topology := cluster.Topology{Name: "web", Strategy: strategy.Poller{Interval: 5 * time.Second, Lookup: w.lookUp}}
	r.sup = testutil.MustGet(cluster.New([]cluster.Topology{topology}, cluster.WithLogger(log), cluster.WithLease(w.newLease(r)),
		cluster.WithMesh(r.host.Config(mesh.Config{})), cluster.WithBootstrapExpect(settings.NoBootstrapExpect)))
	r.values = testutil.MustGet(keyed.New(r.sup, "values", keyed.Options[int]{}))

	if w.hasTasks {
		all := map[string]bool{}
		for _, id := range w.jobs()[1:] {
			all[id] = true
		}
		testutil.Must(w.t, tasks.Start(ctx, r.sup, tasks.Group[bool]{
			Name: "tasks",
			List: func(context.Context, []string) (map[string]bool, error) { return all, nil },
			Run:  func(ctx context.Context, id string, _ bool) error { return r.run(ctx, id) },
		}))
	}
	if w.warmsUp {
		r.sup.SetReady(false)
		warmUp := w.upTo(pick(w, time.Second, 8*time.Second))
		w.tasks.Go(func() {
			time.Sleep(warmUp)
			r.sup.SetReady(true)
		})
	}
	testutil.Must(w.t, r.sup.Start())

	job := singleton.Job{Name: leader, Run: func(ctx context.Context) error { return r.run(ctx, leader) }}
	w.tasks.Go(func() { _ = singleton.Run(ctx, r.sup, job) }) // it fails only if the replica has already stopped
	w.tasks.Go(func() { r.serve(ctx) })
	return r
}

// run is the singleton or a task. It fails the test if that's running elsewhere.
func (r *replica) run(ctx context.Context, name string) error {
	w := r.world
	w.mu.Lock()
	if !r.dead {
		if other := w.running[name]; other != nil {
			w.failfLocked("%q runs on %s and on %s", name, other, r)
		}
		w.running[name] = r
		if name == leader {
			w.notefLocked("%s leads", r)
		}
	}
	w.mu.Unlock()

	<-ctx.Done()

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running[name] == r {
		delete(w.running, name)
		if name == leader {
			w.notefLocked("%s no longer leads", r)
		}
	}
	return nil
}

// serve writes to the keys that this replica thinks it owns, from when it's ready.
func (r *replica) serve(ctx context.Context) {
	w := r.world
	if r.sup.WaitReady(ctx) != nil {
		return
	}
	w.mu.Lock()
	r.wasReady = true
	w.mu.Unlock()

	for ; ctx.Err() == nil; time.Sleep(2300 * time.Millisecond) {
		for i := range w.keys {
			name := fmt.Sprint("key", i)
			if owner, _ := r.sup.Owner(name); owner.Self {
				w.tasks.Go(func() { r.write(ctx, name, &w.keys[i]) })
			}
		}
	}
}

// write changes a value. It fails the test if an acknowledged write has vanished although its replica is running.
func (r *replica) write(ctx context.Context, name string, k *key) {
	w := r.world
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	w.mu.Lock()
	frozen := r.frozen
	if !frozen {
		k.callers, k.holders = append(k.callers, r), append(k.holders, r)
	}
	w.mu.Unlock()
	if frozen {
		return
	}

	wrote := 0
	err := r.values.Do(ctx, name, func(value *int) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if r.dead {
			return keyed.Unchanged
		}
		k.reads = append(k.reads, *value)
		wrote = len(k.reads)
		*value = wrote
		return nil
	})

	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.Index(k.callers, r)
	k.callers, k.lastErr = slices.Delete(k.callers, i, i+1), err
	if err != nil || r.dead { // the write may or may not survive
		return
	}

	if !k.buildsOn(max(wrote, k.value), min(wrote, k.value)) && !k.mayBeLost && !w.losesWrites {
		w.failfLocked("%s finds %d in %s, but %s wrote %d, %s ago",
			r, k.reads[wrote-1], name, k.holders[0], k.value, time.Since(k.writtenAt))
	}
	if wrote > k.value {
		*k = key{value: wrote, reads: k.reads, writtenAt: time.Now(), holders: append([]*replica{r}, k.callers...), callers: k.callers}
		k.handedOff = r.stopping
	}
}

// buildsOn reports whether a chain of writes leads from an earlier value to a later one.
func (k *key) buildsOn(later, earlier int) bool {
	for later > earlier {
		later = k.reads[later-1]
	}
	return later == earlier
}

// stop begins a graceful shutdown, and returns a channel that's closed when the replica has ended.
func (w *world) stop(r *replica) <-chan struct{} {
	w.mu.Lock()
	r.stopping = true
	w.notefLocked("%s stops", r)
	for i := range w.keys {
		w.keys[i].handedOff = w.keys[i].handedOff || slices.Contains(w.keys[i].holders, r)
	}
	w.mu.Unlock()

	stopped := make(chan struct{})
	w.tasks.Go(func() {
		defer close(stopped)
		err := inside.Stop(r.sup)
		hasHeir := len(w.where(func(o *replica) bool { return o.side == r.side })) > 0

		w.mu.Lock()
		defer w.mu.Unlock()
		w.notefLocked("%s has stopped: %v", r, err)
		w.endLocked(r, err != nil || !hasHeir)
	})
	return stopped
}

// end kills replicas, or powers their hosts off.
func (w *world) end(off bool, replicas ...*replica) {
	for _, r := range replicas {
		w.mu.Lock()
		wasDead := r.dead
		if !wasDead {
			w.notefLocked("%s is killed (power off: %t)", r, off)
			r.off = off
			w.endLocked(r, true)
		}
		w.mu.Unlock()

		switch {
		case wasDead:
			continue
		case off:
			r.host.PowerOff()
		default:
			r.host.Crash()
		}
		w.tasks.Go(r.sup.Stop)
	}
}

func (w *world) endLocked(r *replica, losesValues bool) {
	r.dead, r.endedAt = true, time.Now()
	r.cancel()
	for name, runner := range w.running {
		if runner == r {
			delete(w.running, name)
		}
	}
	for i := range w.keys {
		k := &w.keys[i]
		k.mayBeLost = k.mayBeLost || losesValues && (k.handedOff || slices.Contains(k.holders, r))
	}
}
