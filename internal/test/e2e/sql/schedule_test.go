package sql_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/singleton"
)

// keepProgress is from "Catch up after a full restart" in layers/docs/singleton.md.
func keepProgress(job *singleton.ScheduledJob, db *sql.DB) {
	job.Load = func(ctx context.Context) (progress string, err error) {
		const query = `SELECT coalesce(max(progress), '') FROM schedules WHERE name = $1` // "" if there's no row
		err = db.QueryRowContext(ctx, query, job.Name).Scan(&progress)
		return progress, err
	}
	job.Save = func(ctx context.Context, progress string) error {
		const query = `INSERT INTO schedules (name, progress) VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET progress = $2`
		_, err := db.ExecContext(ctx, query, job.Name, progress)
		return err
	}
}

func TestRunThatWasDueWhileAllNodesWereDownHappensOnce(t *testing.T) {
	t.Parallel()
	db := startPostgres(t).open(t)
	execute(t, db, `CREATE TABLE schedules (name text PRIMARY KEY, progress text NOT NULL)`)

	runs := make(chan int64, 1000)
	job := singleton.ScheduledJob{Name: "report", Cron: "@every 1s", Run: func(_ context.Context, due time.Time) error {
		runs <- due.Unix()
		return nil
	}}
	keepProgress(&job, db)

	var dues []int64
	for range 3 {
		c := clustertest.Start(t, 2, clustertest.Options{Setup: func(ctx context.Context, n *clustertest.Node) {
			go singleton.Schedule(ctx, n.Supervisor, job)
		}})
		began := time.Now().Unix()
		testutil.Await(t, timeout, "the job catches up", func() bool {
			for len(runs) > 0 {
				dues = append(dues, <-runs)
			}
			return len(dues) > 0 && slices.Max(dues) > began
		})
		testutil.Must(t, errors.Join(c.Stop(0), c.Stop(1)))
		time.Sleep(2 * time.Second) // two runs are due meanwhile
	}

	for i, due := range dues {
		if due != dues[0]+int64(i) {
			t.Fatalf("the runs were due at %d; want each second once", dues)
		}
	}
}
