package tasks

import "sync/atomic"

// This file is an optimisation; internal/bench/README.md says what it gains. The stack of a
// new goroutine has to grow during its first job, which takes longer than a small message.

// maxIdle is how many goroutines may wait for a job.
const maxIdle = 4

type pool struct {
	stop <-chan struct{}
	jobs chan func()
	idle atomic.Int32
}

// Do is like Go, for short and frequent jobs. It uses an idle goroutine if there is one.
func (g *Group) Do(job func()) {
	select {
	case g.pool.jobs <- job:
	default:
		g.Go(func() {
			for job := job; job != nil; job = g.pool.next() {
				job()
			}
		})
	}
}

// next waits for a job. It returns nil if the goroutine isn't needed.
func (p *pool) next() (job func()) {
	defer p.idle.Add(-1)
	if p.idle.Add(1) <= maxIdle {
		select {
		case job = <-p.jobs:
		case <-p.stop:
		}
	}
	return job
}

// Shrink ends one idle goroutine. The owner calls it regularly.
func (g *Group) Shrink() {
	select {
	case g.pool.jobs <- nil:
	default:
	}
}
