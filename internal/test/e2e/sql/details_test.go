package sql_test

import (
	"context"
	"database/sql"
	"errors"
	"maps"
	"math"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// These checks of docs/database.md and docs/jobs.md need no cluster. They share a server, which is slow to start.
func TestDetails(t *testing.T) {
	t.Parallel()
	postgres := startPostgres(t)
	for name, check := range map[string]func(*deployment){
		"server timeouts":   checkServerTimeouts,
		"full pool":         checkFullPool,
		"new time":          checkJobWithANewTime,
		"failed job":        checkFailedJob,
		"late job":          checkLateJob,
		"kinds of jobs":     checkKindsOfJobs,
		"hanging refresh":   checkHangingRefresh,
		"valid token":       checkValidToken,
		"blocked migration": checkBlockedMigration,
		"any account":       checkAnyAccount,
		"debounced digest":  checkDebouncedDigest,
		"pager":             checkPager,
	} {
		t.Run(name, func(t *testing.T) { check(newDeployment(t, postgres, "")) })
	}
}

func (d *deployment) want(query, want string) {
	d.t.Helper()
	var got sql.NullString
	testutil.Must(d.t, d.db.QueryRow(query).Scan(&got))
	if got.String != want {
		d.t.Errorf("%s: got %q, want %q", query, got.String, want)
	}
}

// wantDeadline checks that ctx ends within limit.
func wantDeadline(ctx context.Context, t *testing.T, limit time.Duration) {
	t.Helper()
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > limit {
		t.Errorf("the deadline is %v, want one within %s", deadline, limit)
	}
}

// On a Unix socket, PostgreSQL shows tcp_user_timeout as 0, so this asks which settings the transaction has made.
func checkServerTimeouts(d *deployment) {
	t := d.t
	var got string
	testutil.Must(t, transact(t.Context(), d.db, func(ctx context.Context, tx *sql.Tx) error {
		return tx.QueryRowContext(ctx, `SELECT string_agg(name, ' ' ORDER BY name) FROM pg_settings
			WHERE source = 'session' AND name LIKE '%timeout'`).Scan(&got)
	}))
	if want := "idle_in_transaction_session_timeout lock_timeout tcp_user_timeout"; got != want {
		t.Errorf("the transaction has set %q, want %q", got, want)
	}
}

func checkFullPool(d *deployment) {
	t := d.t
	d.db.SetMaxOpenConns(1)
	defer testutil.MustGet(d.db.Conn(t.Context())).Close()

	began := time.Now()
	testutil.WantError(t, buy(testutil.Within(t, 10*time.Millisecond), d.db, "1", "tea"), context.DeadlineExceeded)
	if waited := time.Since(began); waited > 10*time.Second {
		t.Errorf("a caller that has given up has waited %s for a connection", waited)
	}
}

func checkJobWithANewTime(d *deployment) {
	t := d.t
	execute(t, d.db, `INSERT INTO jobs VALUES ('reminder', '', now())`)
	testutil.Must(t, runNextJob(t.Context(), d.db, func(context.Context, string, string) error {
		execute(t, d.db, `UPDATE jobs SET due = now() + interval '1 day'`)
		return nil
	}))
	d.want(`SELECT id FROM jobs WHERE due IS NOT NULL`, "reminder")
}

// If runNextJob returned the job's error, work would pause, and many failing jobs would delay the healthy ones.
func checkFailedJob(d *deployment) {
	t := d.t
	execute(t, d.db, `INSERT INTO jobs VALUES ('bad', '', now())`)
	testutil.Must(t, runNextJob(t.Context(), d.db, func(context.Context, string, string) error {
		return errors.New("the receiver is down")
	}))
	d.want(`SELECT id FROM jobs WHERE due > now()`, "bad")
}

// The job succeeds after its context has ended.
func checkLateJob(d *deployment) {
	t := d.t
	execute(t, d.db, `INSERT INTO jobs VALUES ('mail', '', now())`)
	ctx, timeIsUp := context.WithCancel(t.Context())
	defer timeIsUp()
	testutil.Must(t, runNextJob(ctx, d.db, func(ctx context.Context, _, _ string) error {
		wantDeadline(ctx, t, 20*time.Second)
		d.want(`SELECT due > now() + interval '20 seconds' FROM jobs`, "true")
		timeIsUp()
		return nil
	}))
	d.want(`SELECT count(due) FROM jobs`, "0")
}

type mailFunc func(order string)

func (f mailFunc) SendReceipt(_ context.Context, order string) error { f(order); return nil }

func checkKindsOfJobs(d *deployment) {
	t := d.t
	execute(t, d.db, `INSERT INTO jobs VALUES ('charge/1', 'order 1', now() - interval '2 seconds'),
		('refund/2', 'order 2', now() - interval '1 second'), ('receipt/3', 'order 3', now())`)
	var acts, keys tally
	ctx, stop := context.WithTimeout(t.Context(), 10*time.Second)
	defer stop()

	provider := paymentProvider{receiver{d, &appNode{cable: newCable(nil)}, &acts}, &keys}
	runJobs(ctx, d.db, provider, mailFunc(func(order string) { acts.add("receipt for " + order); stop() }))
	if want := map[string]int{"order 1": 1, "receipt for order 3": 1}; !maps.Equal(acts.counts, want) {
		t.Errorf("got %v, want %v", acts.counts, want)
	}
	d.want(`SELECT string_agg(id, ' ') FROM jobs WHERE due IS NOT NULL`, "refund/2")
}

type refreshFunc func(context.Context) (Token, error)

func (f refreshFunc) Refresh(ctx context.Context, _ string) (Token, error) { return f(ctx) }

// While the provider hangs, a second caller gives up, and then the first caller does too.
func checkHangingRefresh(d *deployment) {
	t := d.t
	execute(t, d.db, `INSERT INTO tokens VALUES ('ann', '', 'first', now())`)
	pool := stdlib.OpenDB(*d.config)
	defer pool.Close()
	pool.SetMaxOpenConns(2)
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()

	_, err := accessToken(ctx, pool, refreshFunc(func(call context.Context) (Token, error) {
		wantDeadline(call, t, 10*time.Second)
		_, err := accessToken(testutil.Within(t, 300*time.Millisecond), pool, nil, "ann")
		if err == nil || isLockTimeout(err) {
			t.Errorf("the second caller got %v, want the end of its own context", err)
		}
		testutil.Must(t, pool.PingContext(testutil.Within(t, 5*time.Second))) // its connection is free again

		hangUp()
		return Token{"new", "second", time.Now().Add(time.Hour)}, call.Err()
	}), "ann")
	testutil.Must(t, err)
	d.want(`SELECT refresh FROM tokens`, "second")
}

func isLockTimeout(err error) bool {
	var server *pgconn.PgError
	return errors.As(err, &server) && server.Code == "55P03"
}

// hold runs a statement in a transaction that stays open until the test ends.
func (d *deployment) hold(statement string) {
	tx := testutil.MustGet(d.db.Begin())
	d.t.Cleanup(func() { _ = tx.Rollback() })
	testutil.MustGet(tx.Exec(statement))
}

func checkValidToken(d *deployment) {
	t := d.t
	execute(t, d.db, `INSERT INTO tokens VALUES ('bob', 'valid', '', now() + interval '1 day')`)
	d.hold(`SELECT FROM tokens FOR UPDATE`)
	if got, err := accessToken(t.Context(), d.db, nil, "bob"); got != "valid" || err != nil {
		t.Errorf("got %q, %v; want the token without waiting for its lock", got, err)
	}
}

// The migration waits for another node's migration for longer than its lock_timeout, and then meets a long query.
func checkBlockedMigration(d *deployment) {
	t := d.t
	d.hold(`SELECT FROM stock`)
	other := testutil.MustGet(d.db.Begin())
	testutil.MustGet(other.Exec(`SELECT pg_advisory_xact_lock(4370)`))
	time.AfterFunc(2500*time.Millisecond, func() { _ = other.Rollback() })

	began := time.Now()
	err := migrate(testutil.Within(t, 15*time.Second), d.db, "2", `ALTER TABLE stock ADD COLUMN price INT`)
	if waited := time.Since(began); !isLockTimeout(err) || waited < 4*time.Second {
		t.Errorf("got %v after %s, want a lock timeout 2 seconds after the other migration", err, waited)
	}
	d.want(`SELECT count(*) FROM stock`, "0")
}

func checkAnyAccount(d *deployment) {
	t := d.t
	var m meter
	for _, account := range []int64{math.MinInt64, 0, math.MaxInt64} {
		m.add(account)
	}
	testutil.Must(t, m.flush(t.Context(), d.db))
	d.want(`SELECT count(DISTINCT account) FROM usage`, "3")
}

func TestANumberEndsBeforeItsLease(t *testing.T) {
	var l numberLease
	expires := time.Now()
	l.latest.Store(&grant{7, expires})
	for left, valid := range map[time.Duration]bool{10 * time.Second: true, 10*time.Second - 1: false} {
		if _, err := l.at(expires.Add(-left)); (err == nil) != valid {
			t.Errorf("with %s left, the error is %v", left, err)
		}
	}
}

// This follows "To debounce a job". The node fails after it has sent a digest, and an event arrives before the retry.
func checkDebouncedDigest(d *deployment) {
	t := d.t
	execute(t, d.db, `CREATE TABLE events (text TEXT)`, `CREATE TABLE received (key TEXT PRIMARY KEY, text TEXT)`)
	addEvent := func(text string) {
		execute(t, d.db, `INSERT INTO events VALUES ('`+text+`');
			INSERT INTO jobs VALUES ('digest/ann', '', now())
			ON CONFLICT (id) DO UPDATE SET due = excluded.due, attempts = 0`)
	}
	runAll := func(afterSending error) {
		do := func(ctx context.Context, id, payload string) error {
			if id == "digest/ann" {
				_, err := d.db.ExecContext(ctx, `WITH taken AS (DELETE FROM events RETURNING text)
					INSERT INTO jobs SELECT 'send/' || gen_random_uuid(), string_agg(text, '+' ORDER BY text), now()
					FROM taken HAVING count(*) > 0`)
				return err
			}
			_, err := d.db.ExecContext(ctx, `INSERT INTO received VALUES ($1, $2) ON CONFLICT DO NOTHING`, id, payload)
			return errors.Join(err, afterSending)
		}
		for d.number(`SELECT count(*) FROM jobs WHERE due <= now()`) > 0 {
			testutil.Must(t, runNextJob(t.Context(), d.db, do))
		}
	}

	addEvent("a")
	addEvent("b")
	runAll(errors.New("the answer is lost"))
	addEvent("c")
	execute(t, d.db, `UPDATE jobs SET due = now() WHERE due IS NOT NULL`) // the claim has expired
	runAll(nil)
	d.want(`SELECT string_agg(text, ' ' ORDER BY text) FROM received`, "a+b c")
}

// This follows question 4 of docs/jobs.md, in simulated seconds. The term is 30, and the nodes are down from 100 to
// 199. One service is healthy, and one dies in the outage. The third expires at 290, and returns before the next sweep.
func checkPager(d *deployment) {
	t := d.t
	execute(t, d.db, `CREATE TABLE services (name TEXT PRIMARY KEY, expires INT);
		INSERT INTO services VALUES ('healthy', 30), ('dead', 30), ('silent', 30);
		CREATE TABLE pages (name TEXT, expired INT, PRIMARY KEY (name, expired));
		CREATE TABLE listening AS SELECT 0 AS since, 0 AS seen`)
	const pageIfExpired = `INSERT INTO pages SELECT name, expires FROM services, listening
		WHERE name LIKE $2 AND expires < $1 AND since <= $1 - 30 AND seen >= $1 - 5 ON CONFLICT DO NOTHING`

	for now := 0; now <= 320; now += 5 {
		if now >= 100 && now < 200 {
			continue
		}
		if now%20 == 0 {
			testutil.MustGet(d.db.Exec(pageIfExpired, now, "%"))
		}
		for name, beats := range map[string]bool{"healthy": true, "dead": now < 150, "silent": now <= 260 || now >= 295} {
			if beats {
				testutil.MustGet(d.db.Exec(`WITH paged AS (`+pageIfExpired+`)
					UPDATE services SET expires = $1 + 30 WHERE name = $2`, now, name))
			}
		}
		testutil.MustGet(d.db.Exec(`UPDATE listening SET since = CASE WHEN seen < $1 - 5 THEN $1 ELSE since END, seen = $1`, now))
	}
	d.want(`SELECT string_agg(name, ' ' ORDER BY name) FROM pages`, "dead silent")
}
