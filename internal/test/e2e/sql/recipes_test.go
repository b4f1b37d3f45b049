package sql_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// This file has the code of docs/database.md. The tables come from the guide itself. attacks_test.go runs the code
// through faults, and details_test.go checks its timeouts and special cases.

func transact(ctx context.Context, db *sql.DB, f func(context.Context, *sql.Tx) error) error {
	conn, err := db.Conn(ctx) // a caller that gives up stops waiting for a connection
	if err != nil {
		return err
	}
	defer conn.Close()

	// A client that hangs up, or a stop, must not undo the record of something that f has already done.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	tx, err := conn.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() // does nothing after Commit

	_, err = tx.ExecContext(ctx, `SET LOCAL lock_timeout = '10s';
		SET LOCAL idle_in_transaction_session_timeout = '15s'; SET LOCAL tcp_user_timeout = '15s'`)
	if err != nil {
		return err
	}
	if err := f(ctx, tx); err != nil {
		return err
	}
	return tx.Commit()
}

var errSoldOut = errors.New("sold out")

func buy(ctx context.Context, db *sql.DB, order, product string) error {
	return transact(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
		err := tx.QueryRowContext(ctx, `INSERT INTO orders VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING id`,
			order, product).Scan(new(string))
		if errors.Is(err, sql.ErrNoRows) {
			return nil // an earlier attempt has succeeded
		} else if err != nil {
			return err
		}

		err = tx.QueryRowContext(ctx, `UPDATE stock SET items = items - 1 WHERE product = $1 AND items > 0
			RETURNING items`, product).Scan(new(int))
		if errors.Is(err, sql.ErrNoRows) {
			return errSoldOut // this undoes the order too
		}
		return err
	})
}

func addJob(ctx context.Context, tx *sql.Tx, id, payload string, due time.Time) error {
	_, err := tx.ExecContext(ctx, `INSERT INTO jobs VALUES ($1, $2, $3) ON CONFLICT DO NOTHING`, id, payload, due)
	return err
}

// work runs the jobs that are due, one at a time, until ctx ends.
func work(ctx context.Context, db *sql.DB, do func(ctx context.Context, id, payload string) error) {
	for ctx.Err() == nil {
		err := runNextJob(context.WithoutCancel(ctx), db, do) // a stop lets the running job finish
		if err == nil {
			continue
		}
		if !errors.Is(err, sql.ErrNoRows) {
			slog.Warn("can't use the queue", "error", err)
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
}

func runNextJob(ctx context.Context, db *sql.DB, do func(ctx context.Context, id, payload string) error) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second) // ends before another node can claim the job
	defer cancel()

	var id, payload string
	var claimedUntil time.Time
	err := db.QueryRowContext(ctx, `
		UPDATE jobs SET due = now() + interval '30 seconds', attempts = attempts + 1
		WHERE id = (SELECT id FROM jobs WHERE due <= now() ORDER BY due LIMIT 1 FOR UPDATE SKIP LOCKED)
		RETURNING id, payload, due`).Scan(&id, &payload, &claimedUntil)
	if err != nil {
		return err
	}
	if err := do(ctx, id, payload); err != nil {
		slog.Warn("a job has failed, and stays in the queue", "job", id, "error", err)
		return nil // the other jobs needn't wait
	}

	ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second) // the job may have used up its time
	defer cancel()
	// If somebody has given the job a new time meanwhile, it stays due.
	_, err = db.ExecContext(ctx, `UPDATE jobs SET due = NULL WHERE id = $1 AND due = $2`, id, claimedUntil)
	return err
}

func runJobs(ctx context.Context, db *sql.DB, provider paymentProvider, mail mailServer) {
	work(ctx, db, func(ctx context.Context, id, payload string) error {
		switch kind, _, _ := strings.Cut(id, "/"); kind {
		case "charge":
			return provider.Charge(ctx, Charge{IdempotencyKey: id, Order: payload})
		case "receipt":
			return mail.SendReceipt(ctx, payload)
		default:
			return fmt.Errorf("this release doesn't know jobs of the kind %q", kind)
		}
	})
}

type Token struct {
	Access, Refresh string
	Expires         time.Time
}

func accessToken(ctx context.Context, db *sql.DB, provider tokenProvider, account string) (string, error) {
	const query = `SELECT access, refresh, expires FROM tokens WHERE account = $1`
	var t Token
	err := db.QueryRowContext(ctx, query, account).Scan(&t.Access, &t.Refresh, &t.Expires)
	if err != nil || time.Until(t.Expires) > time.Minute {
		return t.Access, err // most calls need no lock
	}

	err = transact(ctx, db, func(detached context.Context, tx *sql.Tx) error {
		// This query uses ctx, so that a caller that gives up stops waiting for the lock, and frees its connection.
		err := tx.QueryRowContext(ctx, query+` FOR UPDATE`, account).Scan(&t.Access, &t.Refresh, &t.Expires)
		if err != nil || time.Until(t.Expires) > time.Minute {
			return err // another node may have refreshed the token while this one waited for the lock
		}

		call, cancel := context.WithTimeout(detached, 10*time.Second) // ends before the database takes the lock away
		defer cancel()
		if t, err = provider.Refresh(call, t.Refresh); err != nil {
			return err
		}
		_, err = tx.ExecContext(detached, `UPDATE tokens SET access = $2, refresh = $3, expires = $4 WHERE account = $1`,
			account, t.Access, t.Refresh, t.Expires)
		return err
	})
	return t.Access, err
}

func migrate(ctx context.Context, db *sql.DB, name, statements string) error {
	tx, err := db.BeginTx(ctx, nil) // transact would give up on a long migration
	if err != nil {
		return err
	}
	defer tx.Rollback()

	_, err = tx.ExecContext(ctx, `SET LOCAL idle_in_transaction_session_timeout = '15s';
		SELECT pg_advisory_xact_lock(4370); -- any number that nothing else locks
		SET LOCAL lock_timeout = '2s'; -- while a statement waits for a table, all later queries wait behind it
		CREATE TABLE IF NOT EXISTS migrations (name TEXT PRIMARY KEY)`)
	if err != nil {
		return err
	}
	err = tx.QueryRowContext(ctx, `INSERT INTO migrations VALUES ($1) ON CONFLICT DO NOTHING RETURNING name`,
		name).Scan(new(string))
	if errors.Is(err, sql.ErrNoRows) {
		return nil // another node has done it
	} else if err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, statements); err != nil {
		return err
	}
	return tx.Commit()
}

type meter struct {
	mu     sync.Mutex
	counts map[int64]int // by account

	unwritten []batch // only flush uses it
}

type batch struct {
	id     string
	counts map[int64]int
}

func (m *meter) add(account int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.counts == nil {
		m.counts = map[int64]int{}
	}
	m.counts[account]++
}

func (m *meter) flush(ctx context.Context, db *sql.DB) error {
	m.mu.Lock()
	if m.counts != nil {
		m.unwritten, m.counts = append(m.unwritten, batch{rand.Text(), m.counts}), nil
	}
	m.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	for ; len(m.unwritten) > 0; m.unwritten = m.unwritten[1:] {
		_, err := db.ExecContext(ctx, `INSERT INTO usage SELECT $1, key::bigint, value::bigint FROM json_each_text($2)
			ON CONFLICT DO NOTHING`, m.unwritten[0].id, m.unwritten[0].counts)
		if err != nil {
			return err // the batch may have been stored, so the next flush repeats it with the same ID
		}
	}
	return nil
}

type numberLease struct {
	holder string // rand.Text(), so that it differs in each process
	latest atomic.Pointer[grant]
}

type grant struct {
	number  int
	expires time.Time
}

// renew extends this node's lease. If the node has none, it takes the number that has been free the longest.
func (l *numberLease) renew(ctx context.Context, db *sql.DB) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var g grant
	err := db.QueryRowContext(ctx, `
		UPDATE numbers SET holder = $1, expires = now() + interval '30 seconds'
		WHERE number = (SELECT number FROM numbers WHERE holder = $1 OR expires < now()
			ORDER BY holder = $1 DESC, expires LIMIT 1 FOR UPDATE SKIP LOCKED)
		RETURNING number, expires`, l.holder).Scan(&g.number, &g.expires)
	if err == nil {
		l.latest.Store(&g)
	}
	return err
}

// at returns the number for an ID that has the timestamp now.
func (l *numberLease) at(now time.Time) (int, error) {
	g := l.latest.Load()
	if g == nil || g.expires.Sub(now) < 10*time.Second { // the next holder's clock may be behind
		return 0, errors.New("this node has no number, because it can't renew its lease")
	}
	return g.number, nil
}
