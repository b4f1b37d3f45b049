// Changes is a node of BenchmarkTaskChanges. It runs a task for each row of a table, and takes its orders over HTTP.
//
// The arguments are the DSN, the address for HTTP, and the addresses of all nodes.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"runtime"
	"runtime/metrics"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/layers/tasks"
	"github.com/libcluster-go/cluster/strategy/static"
)

type account struct {
	Version  int
	Settings string
}

var (
	version             = rpc.Method[struct{}, int]{Name: "version"}
	rowsRead, fullReads atomic.Int64
	running             atomic.Int64
)

func main() {
	ctx := context.Background()
	db, err := sql.Open("pgx", os.Args[1])
	must(err)
	sup, err := cluster.New([]cluster.Topology{{Name: "bench", Strategy: static.Strategy{Hosts: os.Args[3:]}}})
	must(err)

	group := tasks.Group[account]{Name: "accounts", Run: func(ctx context.Context, _ string, a account) error {
		running.Add(1)
		defer running.Add(-1)
		return serve(ctx, a.Version)
	}}
	group.List = func(ctx context.Context, ids []string) (map[string]account, error) { return list(ctx, db, ids) }
	must(tasks.Start(ctx, sup, group))
	go singleton.Run(ctx, sup, singleton.Job{Name: "leader", Run: func(ctx context.Context) error { return serve(ctx, 0) }})
	must(sup.Start())

	http.HandleFunc("/change/{id}", func(w http.ResponseWriter, r *http.Request) {
		must(tasks.Refresh(ctx, sup, "accounts", r.PathValue("id")))
		got, err := tasks.Call(ctx, sup, version, "accounts", r.PathValue("id"), struct{}{})
		must(err)
		fmt.Fprint(w, got)
	})
	http.HandleFunc("/calls/{kind}/{count}", func(w http.ResponseWriter, r *http.Request) {
		count, _ := strconv.Atoi(r.PathValue("count"))
		call(ctx, sup, r.PathValue("kind"), count)
		fmt.Fprint(w, count)
	})
	http.HandleFunc("/figures", func(w http.ResponseWriter, _ *http.Request) {
		var usage syscall.Rusage
		must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
		json.NewEncoder(w).Encode(map[string]float64{
			"rows": float64(rowsRead.Load()), "full reads": float64(fullReads.Load()), "tasks": float64(running.Load()),
			"cpu": time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds(),
		})
	})
	http.HandleFunc("/memory", func(w http.ResponseWriter, _ *http.Request) {
		runtime.GC()
		runtime.GC()
		samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
		metrics.Read(samples)
		fmt.Fprint(w, samples[0].Value.Uint64()+samples[1].Value.Uint64())
	})
	log.Fatal(http.ListenAndServe(os.Args[2], nil))
}

func list(ctx context.Context, db *sql.DB, ids []string) (map[string]account, error) {
	rows, err := db.QueryContext(ctx, `SELECT id, version, settings FROM accounts WHERE ($1 OR id = ANY($2))`,
		ids == nil, ids)
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	all := map[string]account{}
	for rows.Next() {
		var id string
		var a account
		if err := rows.Scan(&id, &a.Version, &a.Settings); err != nil {
			return nil, err
		}
		all[id] = a
	}

	rowsRead.Add(int64(len(all)))
	if ids == nil {
		fullReads.Add(1)
	}
	return all, rows.Err()
}

func serve(ctx context.Context, answer int) error {
	stop, err := version.ServeSingleton(ctx, func(context.Context, struct{}) (int, error) { return answer, nil })
	must(err)
	defer stop()
	<-ctx.Done()
	return nil
}

// call makes count calls of a kind, 10 at a time.
func call(ctx context.Context, sup *cluster.Supervisor, kind string, count int) {
	var callers sync.WaitGroup
	for range 10 {
		callers.Go(func() {
			for i := range count / 10 {
				var err error
				if kind == "singleton" {
					_, err = version.CallSingleton(ctx, sup, "leader", struct{}{})
				} else {
					_, err = tasks.Call(ctx, sup, version, "accounts", strconv.Itoa(1+i%1000), struct{}{})
				}
				must(err)
			}
		})
	}
	callers.Wait()
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
