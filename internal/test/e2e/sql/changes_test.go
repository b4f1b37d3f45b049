package sql_test

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

// BenchmarkTaskChanges runs 10,000 tasks from PostgreSQL on three processes, and changes 20 of them a second. A change is
// a commit, a Refresh, and a call that sees the new row. Run it on an idle machine, with -benchtime 1x.
func BenchmarkTaskChanges(b *testing.B) {
	count, changes := 10_000, 600 // the changes last for one Interval, so the CPU time includes one periodic read
	if testing.Short() {
		count, changes = 1000, 40
	}
	a := startAccounts(b, count)
	a.awaitBalance()

	for b.Loop() {
		b.ReportMetric(a.bytesPerTask(), "B/task")
		rows, cpu, median := a.change(changes)
		b.ReportMetric(rows, "rows")
		b.ReportMetric(cpu, "cpu-s")
		b.ReportMetric(median, "median-ms")
		if limit := changes * len(a.nodes); rows > float64(limit) {
			b.Errorf("%d changes read %g rows; want at most one for each change and node", changes, rows)
		}

		for _, kind := range []string{"task", "singleton"} {
			b.ReportMetric(a.microsecondsPerCall(kind), "µs/"+kind+"-call")
		}
	}
	b.ReportMetric(0, "ns/op")
}

// accounts are three processes of testdata/changes, and their table.
type accounts struct {
	b     *testing.B
	db    *sql.DB
	count int
	nodes []string // their addresses for HTTP
}

func startAccounts(b *testing.B, count int) *accounts {
	b.Helper()
	postgres, binary := startPostgres(b), testutil.Build(b, ".", "./testdata/changes")
	addrs, secret := testutil.MustGet(child.FreeAddrs(6)), mesh.NewSecret()
	a := &accounts{b: b, db: postgres.open(b), count: count, nodes: addrs[3:]}
	a.db.SetMaxOpenConns(10)
	execute(b, a.db, `CREATE TABLE accounts (id TEXT PRIMARY KEY, version INT NOT NULL, settings TEXT NOT NULL)`,
		fmt.Sprintf(`INSERT INTO accounts SELECT i, 0, repeat(md5(i::text), 9) FROM generate_series(1, %d) i`, count),
		`ANALYZE accounts`)

	for i, addr := range a.nodes {
		cmd := exec.Command(binary, append([]string{postgres.dsn, addr}, addrs[:3]...)...)
		cmd.Env = append(cmd.Environ(), "LIBCLUSTER_BIND="+addrs[i], "LIBCLUSTER_SECRET="+secret)
		program.Start(b, fmt.Sprint("node ", i), cmd)
	}
	return a
}

// get decodes a node's answer into result.
func (a *accounts) get(node int, path string, result any) error {
	answer, err := http.Get("http://" + a.nodes[node] + path)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	return json.NewDecoder(answer.Body).Decode(result)
}

// awaitBalance waits until all tasks run, and Rebalance has corrected an uneven start.
func (a *accounts) awaitBalance() {
	testutil.Eventually(a.b, 3*time.Minute, func() error {
		var tasks []float64
		for node := range a.nodes {
			var figures map[string]float64
			if err := a.get(node, "/figures", &figures); err != nil {
				return err
			}
			tasks = append(tasks, figures["tasks"])
		}
		if tasks[0]+tasks[1]+tasks[2] != float64(a.count) || slices.Min(tasks) < 0.3*float64(a.count) {
			return fmt.Errorf("the nodes run %v tasks; want a third of %d each", tasks, a.count)
		}
		return nil
	})
}

// during returns by how much the sums of the nodes' figures grow while f runs.
func (a *accounts) during(f func()) map[string]float64 {
	sums := map[string]float64{}
	add := func(sign float64) {
		for node := range a.nodes {
			var figures map[string]float64
			testutil.Must(a.b, a.get(node, "/figures", &figures))
			for name, figure := range figures {
				sums[name] += sign * figure
			}
		}
	}
	add(-1)
	f()
	add(1)
	return sums
}

// change makes 20 changes a second. The rows leave out one read of the whole table for each node and Interval.
func (a *accounts) change(changes int) (rows, cpuSeconds, medianMilliseconds float64) {
	took, began := make([]time.Duration, changes), time.Now()
	sums := a.during(func() {
		var clients sync.WaitGroup
		for i := range changes {
			time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / 20)))
			clients.Go(func() { took[i] = a.changeOne(i%len(a.nodes), fmt.Sprint(1+i)) })
		}
		clients.Wait()
	})

	periodic := min(sums["full reads"], float64(len(a.nodes))*max(1, math.Round(time.Since(began).Seconds()/30)))
	slices.Sort(took)
	return sums["rows"] - periodic*float64(a.count), sums["cpu"], 1000 * took[changes/2].Seconds()
}

func (a *accounts) changeOne(node int, id string) time.Duration {
	var got, want int
	began := time.Now()
	err := a.db.QueryRow(`UPDATE accounts SET version = version + 1 WHERE id = $1 RETURNING version`, id).Scan(&want)
	if err == nil {
		err = a.get(node, "/change/"+id, &got)
	}
	if err != nil || got != want {
		a.b.Errorf("task %s answers with version %d, %v; want %d", id, got, err, want)
	}
	return time.Since(began)
}

func (a *accounts) bytesPerTask() (sum float64) {
	for node := range a.nodes {
		var bytes float64
		testutil.Must(a.b, a.get(node, "/memory", &bytes))
		sum += bytes / float64(a.count)
	}
	return sum
}

// microsecondsPerCall lets each node make the same calls, and returns the CPU time of all nodes for one call.
func (a *accounts) microsecondsPerCall(kind string) float64 {
	const calls = 10_000
	sums := a.during(func() {
		for node := range a.nodes {
			testutil.Must(a.b, a.get(node, fmt.Sprint("/calls/", kind, "/", calls), new(int)))
		}
	})
	return 1e6 * sums["cpu"] / float64(calls*len(a.nodes))
}
