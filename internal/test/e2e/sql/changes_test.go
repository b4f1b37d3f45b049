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

// wholeTableCommit is the last commit at which each Refresh read all tasks.
const wholeTableCommit = "075ea9bb21e7b0183e30601fefee293e82d9da12"

// BenchmarkTaskChanges runs 10,000 tasks from PostgreSQL on three processes, and changes 20 of them a second. A change is
// a commit, a Refresh, and a call that sees the new row. A ratio is today's figure over that of wholeTableCommit. Run it
// on an idle machine, with -benchtime 1x. With -short, it is too small to check any limit but that on rows.
func BenchmarkTaskChanges(b *testing.B) {
	count, changes, rounds := 10_000, 600, 15 // the changes last for one Interval, so the CPU time includes one periodic read
	if testing.Short() {
		count, changes, rounds = 1000, 40, 1
	}

	postgres := startPostgres(b)
	oldProgram := testutil.BuildBeforeLayers(b, wholeTableCommit, "internal/test/e2e", "testdata/changes/main.go")
	old := startAccounts(b, postgres, oldProgram, "old_accounts", count)
	today := startAccounts(b, postgres, testutil.Build(b, ".", "./testdata/changes"), "accounts", count)
	old.awaitBalance()
	today.awaitBalance()

	figures := map[*accounts]map[string]float64{old: {}, today: {}}
	for b.Loop() {
		for a, f := range figures {
			f["B/task"] = a.bytesPerTask()
			f["rows"], f["cpu-s"], f["median-ms"] = a.change(changes)
		}

		// The two sides take turns, because the machine's speed drifts by more than the limit.
		for _, kind := range []string{"task", "singleton"} {
			for range rounds {
				for a, f := range figures {
					f["µs/"+kind+"-call"] += a.microsecondsPerCall(kind) / float64(rounds)
				}
			}
		}
	}

	b.ReportMetric(0, "ns/op")
	for unit, limit := range map[string]float64{
		"rows": 0.01, "cpu-s": 0.5, "median-ms": 0.1, "B/task": 1.05, "µs/task-call": 1.05, "µs/singleton-call": 1.05,
	} {
		ratio := figures[today][unit] / figures[old][unit]
		b.ReportMetric(figures[today][unit], unit)
		b.ReportMetric(ratio, unit+"-ratio")
		if ratio > limit && (!testing.Short() || unit == "rows") {
			b.Errorf("%s: %.4g instead of %.4g; want a ratio of at most %g", unit, figures[today][unit], figures[old][unit], limit)
		}
	}
}

// accounts are three processes of testdata/changes, and their table.
type accounts struct {
	b     *testing.B
	db    *sql.DB
	table string
	count int
	nodes []string // their addresses for HTTP
}

func startAccounts(b *testing.B, postgres *server, binary, table string, count int) *accounts {
	b.Helper()
	addrs, secret := testutil.MustGet(child.FreeAddrs(6)), mesh.NewSecret()
	a := &accounts{b: b, db: postgres.open(b), table: table, count: count, nodes: addrs[3:]}
	a.db.SetMaxOpenConns(10)
	execute(b, a.db, `CREATE TABLE `+table+` (id TEXT PRIMARY KEY, version INT NOT NULL, settings TEXT NOT NULL)`,
		fmt.Sprintf(`INSERT INTO %s SELECT i, 0, repeat(md5(i::text), 9) FROM generate_series(1, %d) i`, table, count),
		`ANALYZE `+table)

	for i, addr := range a.nodes {
		cmd := exec.Command(binary, append([]string{postgres.dsn, table, addr}, addrs[:3]...)...)
		cmd.Env = append(cmd.Environ(), "LIBCLUSTER_BIND="+addrs[i], "LIBCLUSTER_SECRET="+secret)
		cmd.Env = append(cmd.Env, "CLUSTER_BIND="+addrs[i], "CLUSTER_SECRET="+secret) // for wholeTableCommit
		program.Start(b, fmt.Sprint(table, " ", i), cmd)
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
	err := a.db.QueryRow(`UPDATE `+a.table+` SET version = version + 1 WHERE id = $1 RETURNING version`, id).Scan(&want)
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
