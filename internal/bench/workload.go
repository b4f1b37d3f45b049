package main

import (
	"context"
	"fmt"
	"slices"
)

// A workload is something that the mesh and its peers can do.
type workload struct {
	name    string
	metrics []metric
	targets []target // its rows in the table of goals

	// run has one kind of contender do it once. It returns the metrics by name.
	run func(ctx context.Context, kind string) (map[string]float64, error)
}

// A measured is a metric, and where its value is in what a run of T returns.
type measured[T any] struct {
	metric
	value func(T) float64
}

// newWorkload makes a workload of a function that measures one contender.
func newWorkload[T any](name string, all []measured[T], run func(ctx context.Context, kind string) (T, error)) workload {
	w := workload{name: name}
	for _, m := range all {
		w.metrics = append(w.metrics, m.metric)
	}
	w.run = func(ctx context.Context, kind string) (map[string]float64, error) {
		t, err := run(ctx, kind)
		values := make(map[string]float64)
		for _, m := range all {
			values[m.name] = m.value(t)
		}
		return values, err
	}
	return w
}

// A target is a row of the table of goals: what a metric should be beside a peer.
type target struct {
	metric, peer string
	goal         goal
	inline       goal // with inline handlers; they aren't measured if it is zero
}

func (w workload) with(targets ...target) workload {
	w.targets = targets
	return w
}

// A plan says which rows to measure.
type plan struct {
	goalsOnly bool
	older     build // zero if there is none
}

// A comparison says where a row gets its values: the metric of two kinds of contenders.
type comparison struct{ metric, ours, theirs string }

// benchCase returns the rows of a workload. A target has up to three, all beside the same
// peer: of the mesh, of the mesh with inline handlers, and of the older build.
func (p plan) benchCase(w workload) benchCase {
	c := benchCase{name: w.name}
	var rows []comparison
	add := func(m metric, kind, suffix string, g goal) {
		if m.peer == kindOlder && p.older.commit == "" {
			m.peer, g = "", goal{}
		}
		rows = append(rows, comparison{m.name, kind, m.peer})
		if m.peer == kindOlder {
			m.peer = p.older.commit
		}
		c.metrics = append(c.metrics, metric{m.name + suffix, m.unit, m.peer, g})
	}
	for _, m := range w.metrics {
		i := slices.IndexFunc(w.targets, func(t target) bool { return t.metric == m.name && t.peer == m.peer })
		if i < 0 {
			if !p.goalsOnly {
				add(m, kindMesh, "", m.goal)
			}
			continue
		}
		add(m, kindMesh, "", w.targets[i].goal)
		if g := w.targets[i].inline; g != (goal{}) {
			add(m, kindInline, ", inline", g)
		}
		if p.older.commit != "" && m.peer != kindOlder {
			add(m, kindOlder, ", "+p.older.commit, goal{})
		}
	}
	c.run = func(ctx context.Context, round int) ([]reading, error) { return p.compare(ctx, w, rows, round) }
	return c
}

// compare runs each contender that the rows name once, and returns a reading for each row.
func (p plan) compare(ctx context.Context, w workload, rows []comparison, round int) ([]reading, error) {
	values := make(map[string]map[string]float64) // by kind, then by metric
	var turns []func() error
	for _, r := range rows {
		for _, kind := range []string{r.ours, r.theirs} {
			if _, planned := values[kind]; planned || kind == "" {
				continue
			}
			values[kind] = nil
			turns = append(turns, func() (err error) {
				if values[kind], err = p.run(ctx, w, kind); err != nil {
					return fmt.Errorf("%s: %w", kind, err)
				}
				return nil
			})
		}
	}
	if err := inTurn(round, turns...); err != nil {
		return nil, err
	}
	var readings []reading
	for _, r := range rows {
		readings = append(readings, reading{values[r.ours][r.metric], values[r.theirs][r.metric]})
	}
	return readings, nil
}

// run measures one contender. The older build is the mesh in another program.
func (p plan) run(ctx context.Context, w workload, kind string) (map[string]float64, error) {
	if kind == kindOlder {
		return w.run(withProgram(ctx, p.older.program), kindMesh)
	}
	return w.run(ctx, kind)
}
