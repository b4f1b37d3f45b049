package main

import (
	"context"
	"fmt"
	"time"
)

// idlingCase measures what n processes use that are linked and do nothing.
func idlingCase(n, secs int) workload {
	all := []measured[float64]{{metric{"CPU of a node", unitShare, "", atMost(0.001)}, func(used float64) float64 { return used }}}
	return newWorkload(fmt.Sprintf("idling, %d nodes", n), all, func(ctx context.Context, kind string) (float64, error) {
		nodes, err := startNodes(ctx, n, kind)
		if err != nil {
			return 0, err
		}
		defer nodes.stop()
		before, err := usedAfter(ctx, nodes, calm)
		if err != nil {
			return 0, err
		}
		began := time.Now()
		after, err := usedAfter(ctx, nodes, time.Duration(secs)*time.Second)
		if err != nil {
			return 0, err
		}
		return (after - before).Seconds() / time.Since(began).Seconds() / float64(n), nil
	})
}

// usedAfter waits, and returns what all processes have used by then.
func usedAfter(ctx context.Context, nodes crowd, d time.Duration) (sum time.Duration, err error) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	used := make([]time.Duration, len(nodes))
	if err := nodes.begin("Node.CPU", none, func(i int) any { return &used[i] })(); err != nil {
		return 0, err
	}
	for _, u := range used {
		sum += u
	}
	return sum, nil
}
