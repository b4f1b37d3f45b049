package sql_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/singleton"
)

// errHarm is what a trial reports if its program has done what the recipe is there to prevent.
var errHarm = errors.New("harm")

// A trial runs a recipe of docs/database.md through a fault, or else the obvious program that the recipe replaces.
type trial func(d *deployment, obvious bool) error

// The trials mostly wait for the recipes' timeouts, so they all run at once, beyond the limit of -parallel.
func TestDatabaseRecipes(t *testing.T) {
	t.Parallel()
	postgres := startPostgres(t)
	execute(t, postgres.open(t), "ALTER SYSTEM SET max_connections = 500")
	postgres.stop()
	postgres.start(t)

	var trials sync.WaitGroup
	defer trials.Wait()
	for name, recipe := range map[string]struct {
		try            trial
		obviousFailsIn fault
	}{
		"stock":     {tryStock, partition},
		"queue":     {tryQueue, partition},
		"payment":   {tryPayment, crash},
		"only once": {tryWithoutAKey, crash},
		"lock":      {tryLock, partition},
		"migration": {tryMigration, rollout},
		"usage":     {tryUsage, partition},
		"number":    {tryNumber, rollout},
	} {
		for _, f := range []fault{rollout, crash, partition, isolation} {
			trials.Go(func() {
				t.Run(name+"/"+string(f), func(t *testing.T) { testutil.Must(t, recipe.try(newDeployment(t, postgres, f), false)) })
			})
		}
		trials.Go(func() {
			t.Run(name+"/obvious", func(t *testing.T) {
				err := recipe.try(newDeployment(t, postgres, recipe.obviousFailsIn), true)
				t.Log(err)
				testutil.WantError(t, err, errHarm)
			})
		})
	}
}

func harmIf(condition bool, format string, args ...any) error {
	if !condition {
		return nil
	}
	return fmt.Errorf("%w: %s", errHarm, fmt.Sprintf(format, args...))
}

// newValues makes a map that doesn't wait for a failed node, so that a short partition is as bad as a long one.
func newValues[V any](n *appNode, options keyed.Options[V]) *keyed.Map[V] {
	if options.Save == nil {
		options.FailoverDelay = -1
	}
	return testutil.MustGet(keyed.New(n.Supervisor, "values", options))
}

// Each node gets its own orders, and each order a second time. The obvious program keeps the orders in a value.
func tryStock(d *deployment, obvious bool) error {
	const items = 20
	execute(d.t, d.db, fmt.Sprintf(`INSERT INTO stock VALUES ('tea', %d)`, items))
	d.worstQuery = "commit"

	var sold tally
	var soldOut atomic.Bool
	err := d.run(func(n *appNode) func(context.Context) {
		sell := func(ctx context.Context, order string) error { return buy(ctx, n.db, order, "tea") }
		if obvious {
			orders := newValues(n, keyed.Options[[]string]{})
			sell = func(ctx context.Context, order string) error {
				return orders.Do(ctx, "tea", func(all *[]string) error {
					if d.worstMoment(n); slices.Contains(*all, order) {
						return nil
					} else if len(*all) == items {
						return errSoldOut
					}
					*all = append(*all, order)
					return nil
				})
			}
		}
		return func(ctx context.Context) {
			attempts := 0
			every(ctx, 200*time.Millisecond, func() {
				order := fmt.Sprint(n.Index, "/", attempts/2)
				switch err := sell(ctx, order); {
				case err == nil:
					sold.add(order)
					attempts++
				case errors.Is(err, errSoldOut):
					soldOut.Store(true)
				}
			})
		}
	}, soldOut.Load)

	// The victim's last order may be stored without an answer.
	stored := d.number(`SELECT count(*) FROM orders`)
	return errors.Join(err, harmIf(sold.names() > items, "%d of %d items are sold", sold.names(), items),
		harmIf(!obvious && stored != items, "the stock is empty after %d of %d orders", stored, items))
}

const jobCount = 60

// addJobs adds each job twice. The jobs become due one after the other, within 6 seconds.
func (d *deployment) addJobs() {
	testutil.Must(d.t, transact(d.t.Context(), d.db, func(ctx context.Context, tx *sql.Tx) (err error) {
		for i := 0; i < 2*jobCount && err == nil; i++ {
			due := time.Now().Add(time.Duration(i) * 50 * time.Millisecond)
			err = addJob(ctx, tx, fmt.Sprint("charge/", i/2), fmt.Sprint("order ", i/2), due)
		}
		return err
	}))
}

func (d *deployment) jobsAreDone() bool { return d.number(`SELECT count(due) FROM jobs`) == 0 }

// A receiver is outside the cluster. The fault strikes when it has acted, and before its answer arrives.
type receiver struct {
	d    *deployment
	n    *appNode
	acts *tally
}

func (r receiver) act(ctx context.Context, what string) error {
	if !r.n.alive() {
		return errors.New("the node has crashed")
	}
	r.acts.add(what)
	r.d.worstMoment(r.n)
	return ctx.Err()
}

// allowedRepeats is how often the guide says that an action may be repeated.
func (d *deployment) allowedRepeats() int {
	if d.fault.interrupts() {
		return 1
	}
	return 0
}

// The obvious program lets each job's owner run it.
func tryQueue(d *deployment, obvious bool) error {
	d.addJobs()
	var sent tally
	err := d.run(func(n *appNode) func(context.Context) {
		send := func(ctx context.Context, id, _ string) error { return receiver{d, n, &sent}.act(ctx, id) }
		if !obvious {
			return func(ctx context.Context) { work(ctx, n.db, send) }
		}
		return func(ctx context.Context) {
			every(ctx, time.Second, func() {
				var due string
				_ = n.db.QueryRowContext(ctx, `SELECT string_agg(id, ' ') FROM jobs WHERE due <= now()`).Scan(&due)
				for id := range strings.FieldsSeq(due) {
					if owner, _ := n.Owner(id); owner.Self && send(ctx, id, "") == nil {
						time.Sleep(400 * time.Millisecond) // a slow mail server, so that the jobs outlast DownAfter
						_, _ = n.db.ExecContext(ctx, `UPDATE jobs SET due = NULL WHERE id = $1`, id)
					}
				}
			})
		}
	}, d.jobsAreDone)
	return errors.Join(err, harmIf(sent.names() != jobCount || sent.repeats() > d.allowedRepeats(),
		"%d of %d jobs have run, with %d repeats", sent.names(), jobCount, sent.repeats()))
}

type Charge struct{ IdempotencyKey, Order string }

type paymentProvider struct {
	receiver

	keys *tally
}

func (p paymentProvider) Charge(ctx context.Context, c Charge) error {
	if c.IdempotencyKey != "" && p.n.alive() && p.keys.add(c.IdempotencyKey) > 1 {
		return nil
	}
	return p.act(ctx, c.Order)
}

type mailServer interface {
	SendReceipt(ctx context.Context, order string) error
}

// underARowLock is the obvious way to act once: it locks a job's row, acts, and marks the row.
func underARowLock(ctx context.Context, db *sql.DB, act func(ctx context.Context, payload string) error) {
	every(ctx, 100*time.Millisecond, func() {
		_ = transact(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
			var payload string
			err := tx.QueryRowContext(ctx, `UPDATE jobs SET due = NULL WHERE id =
				(SELECT id FROM jobs WHERE due <= now() LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING payload`).Scan(&payload)
			if err != nil {
				return err
			}
			return act(ctx, payload)
		})
	})
}

func tryPayment(d *deployment, obvious bool) error {
	d.addJobs()
	var charged, keys tally
	err := d.run(func(n *appNode) func(context.Context) {
		provider := paymentProvider{receiver{d, n, &charged}, &keys}
		if obvious {
			charge := func(ctx context.Context, order string) error { return provider.Charge(ctx, Charge{Order: order}) }
			return func(ctx context.Context) { underARowLock(ctx, n.db, charge) }
		}
		return func(ctx context.Context) { runJobs(ctx, n.db, provider, nil) }
	}, d.jobsAreDone)
	return errors.Join(err, harmIf(charged.names() != jobCount || charged.repeats() > 0,
		"%d of %d orders are charged, and %d of them twice", charged.names(), jobCount, charged.repeats()))
}

// This follows the row "rarely never" of "Act only once".
func tryWithoutAKey(d *deployment, obvious bool) error {
	d.addJobs()
	execute(d.t, d.db, `CREATE TABLE begun (id TEXT PRIMARY KEY)`)
	var sent tally
	err := d.run(func(n *appNode) func(context.Context) {
		send := receiver{d, n, &sent}.act
		if obvious {
			return func(ctx context.Context) { underARowLock(ctx, n.db, send) }
		}
		return func(ctx context.Context) {
			work(ctx, n.db, func(ctx context.Context, id, _ string) error {
				err := n.db.QueryRowContext(ctx, `INSERT INTO begun VALUES ($1) ON CONFLICT DO NOTHING RETURNING id`, id).Scan(&id)
				if errors.Is(err, sql.ErrNoRows) {
					return nil
				} else if err != nil {
					return err
				}
				return send(ctx, id)
			})
		}
	}, d.jobsAreDone)
	return errors.Join(err, harmIf(sent.names() != jobCount || sent.repeats() > 0,
		"%d of %d jobs have run, with %d repeats", sent.names(), jobCount, sent.repeats()))
}

type tokenProvider interface {
	Refresh(ctx context.Context, token string) (Token, error)
}

// shortTokens gives out tokens that need a refresh after 100 ms.
type shortTokens struct{ receiver }

func (p shortTokens) Refresh(ctx context.Context, token string) (Token, error) {
	if err := p.act(ctx, token); err != nil {
		return Token{}, err
	}
	time.Sleep(100 * time.Millisecond)
	return Token{rand.Text(), rand.Text(), time.Now().Add(time.Minute + 100*time.Millisecond)}, nil
}

// The obvious program refreshes the token in Do, and its Save checks that the row hasn't changed.
func tryLock(d *deployment, obvious bool) error {
	execute(d.t, d.db, `INSERT INTO tokens VALUES ('ann', '', 'first', now())`)
	var spent tally
	var spentBefore int // when the fault was 8 seconds old
	err := d.run(func(n *appNode) func(context.Context) {
		provider := shortTokens{receiver{d, n, &spent}}
		get := func(ctx context.Context) { _, _ = accessToken(ctx, n.db, provider, "ann") }
		if obvious {
			get = refreshInDo(n, provider)
		}
		return func(ctx context.Context) { every(ctx, 100*time.Millisecond, func() { get(ctx) }) }
	}, func() bool {
		if spentBefore == 0 {
			spentBefore = spent.names()
		}
		return spent.names() > spentBefore+3
	})
	return errors.Join(err, harmIf(spent.repeats() > d.allowedRepeats(), "%d tokens were spent twice", spent.repeats()))
}

func refreshInDo(n *appNode, provider tokenProvider) func(context.Context) {
	type row struct{ Stored, Next string }
	tokens := newValues(n, keyed.Options[row]{
		Load: func(ctx context.Context, _ string) (r row, err error) {
			err = n.db.QueryRowContext(ctx, `SELECT refresh FROM tokens`).Scan(&r.Stored)
			return r, err
		},
		Save: func(ctx context.Context, _ string, r *row) error {
			return n.db.QueryRowContext(ctx, `UPDATE tokens SET refresh = $2 WHERE refresh = $1 RETURNING refresh`,
				r.Stored, r.Next).Scan(&r.Stored)
		},
	})
	return func(ctx context.Context) {
		_ = tokens.Do(ctx, "ann", func(r *row) error {
			t, err := provider.Refresh(ctx, r.Stored)
			r.Next = t.Refresh
			return err
		})
	}
}

// The fault strikes just before the migration's commit. The obvious program migrates in a singleton.
func tryMigration(d *deployment, obvious bool) error {
	const statements = `CREATE TABLE IF NOT EXISTS runs (); INSERT INTO runs DEFAULT VALUES; SELECT pg_sleep(1)`
	d.worstQuery = "commit"
	d.countdown.Store(1)

	var served, tooEarly tally
	err := d.run(func(n *appNode) func(context.Context) {
		return func(ctx context.Context) {
			if obvious {
				go singleton.Run(ctx, n.Supervisor, singleton.Job{Name: "migrate", Run: func(ctx context.Context) error {
					err := migrate(ctx, n.db, "1", statements)
					<-ctx.Done()
					return err
				}})
			} else if migrate(ctx, n.db, "1", statements) != nil {
				return
			}

			if _, err := d.db.Exec(`SELECT FROM runs`); err != nil {
				tooEarly.add(fmt.Sprint(n.Index))
			}
			served.add(fmt.Sprint(n.Index))
		}
	}, func() bool { return served.names() >= 2 })

	runs := d.number(`SELECT count(*) FROM runs`)
	return errors.Join(err, harmIf(runs != 1 || tooEarly.names() > 0,
		"the migration has run %d times, and %d nodes have served before it", runs, tooEarly.names()))
}

// The fault strikes while a batch is on its way. The obvious program counts in values, which their holders write.
func tryUsage(d *deployment, obvious bool) error {
	d.worstQuery = `{"7":`
	var events, refused, mayBeLost atomic.Int64
	err := d.run(func(n *appNode) func(context.Context) {
		var m meter
		counter := countLocally
		if obvious {
			counter = countInValues
		}
		count, collect := counter(n, &m)
		return func(ctx context.Context) {
			var unwritten int64
			flush := func() {
				if collect(ctx); m.flush(ctx, n.db) == nil {
					unwritten = 0
				}
			}
			every(ctx, 100*time.Millisecond, func() {
				if count(ctx) != nil {
					refused.Add(1)
				} else if unwritten++; events.Add(1)%2 == 0 {
					flush()
				}
			})
			if flush(); !n.alive() {
				mayBeLost.Add(unwritten)
			}
		}
	}, func() bool { return true })

	stored := int64(d.number(`SELECT sum(events) FROM usage`))
	return errors.Join(err, harmIf(refused.Load() > 0 || stored > events.Load() || stored < events.Load()-mayBeLost.Load(),
		"%d of %d events are stored, and %d more were refused", stored, events.Load(), refused.Load()))
}

func countLocally(_ *appNode, m *meter) (count func(context.Context) error, collect func(context.Context)) {
	return func(context.Context) error { m.add(7); return nil }, func(context.Context) {}
}

func countInValues(n *appNode, m *meter) (count func(context.Context) error, collect func(context.Context)) {
	counts := testutil.MustGet(keyed.New(n.Supervisor, "counts", keyed.Options[int]{}))
	count = func(ctx context.Context) error {
		return counts.Do(context.WithoutCancel(ctx), "ann", func(events *int) error { *events++; return nil })
	}
	return count, func(ctx context.Context) {
		_ = counts.Each(ctx, func(_ string, events *int) error {
			for ; *events > 0; *events-- {
				m.add(7)
			}
			return nil
		})
	}
}

// A use says that a node has made IDs with a number.
type use struct{ node, number int }

// The obvious program takes the node's position among the members.
func tryNumber(d *deployment, obvious bool) error {
	var mu sync.Mutex
	first, last := map[use]time.Time{}, map[use]time.Time{}
	var users tally
	wanted := 0
	err := d.run(func(n *appNode) func(context.Context) {
		return func(ctx context.Context) {
			l := &numberLease{holder: rand.Text()}
			if obvious {
				_ = n.WaitReady(ctx)
				position := slices.IndexFunc(n.Members().All(), func(m cluster.Member) bool { return m.Self })
				l.latest.Store(&grant{position, time.Now().Add(time.Hour)})
			} else {
				var renewals sync.WaitGroup
				defer renewals.Wait()
				_ = l.renew(ctx, n.db)
				renewals.Go(func() { every(ctx, 5*time.Second, func() { _ = l.renew(ctx, n.db) }) })
			}

			every(ctx, 100*time.Millisecond, func() {
				now := time.Now()
				number, err := l.at(now)
				// The fault waits until all three nodes have made an ID, because wanted includes the victim.
				if alive := users.names() < 3 || d.worstMoment(n); alive && err == nil {
					mu.Lock()
					defer mu.Unlock()
					u := use{n.Index, number}
					if last[u] = now; first[u].IsZero() {
						first[u] = now
						users.add(fmt.Sprint(n.Index))
					}
				}
			})
		}
	}, func() bool {
		if wanted == 0 {
			if wanted = len(d.nodes); d.fault.interrupts() { // a new node comes, and can get only the victim's number
				execute(d.t, d.db, `DELETE FROM numbers WHERE holder = ''`)
				d.cluster.Add()
				wanted++
			}
		}
		return users.names() == wanted
	})

	for a := range first {
		for b := range first {
			overlap := a.node < b.node && a.number == b.number && first[a].Before(last[b]) && first[b].Before(last[a])
			err = errors.Join(err, harmIf(overlap, "nodes %d and %d both have the number %d", a.node, b.node, a.number))
		}
	}
	return errors.Join(err, harmIf(users.repeats() > 1, "the nodes have changed their numbers %d times", users.repeats()))
}
