//go:build linux

package kubernetes_test

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
	client "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

// A strategyRun is a strategy that runs in the test itself, without a supervisor.
type strategyRun struct {
	t       *testing.T
	answers chan cluster.Answer
}

// ask runs a strategy on the node self until the test ends.
func ask(t *testing.T, k kubernetes.Strategy, self cluster.Node) *strategyRun {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	a := &strategyRun{t, make(chan cluster.Answer, 10000)}
	d := cluster.Discovery{
		Self:   func() cluster.Node { return self },
		Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Report: func(answer cluster.Answer) { a.answers <- answer },
	}
	var wait sync.WaitGroup
	wait.Go(func() {
		if err := k.Run(ctx, d); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { cancel(); wait.Wait() })
	return a
}

// fromConfig returns the client of a clientset of client-go.
func fromConfig(t *testing.T, cfg *rest.Config) rest.Interface {
	t.Helper()
	clientset, err := client.NewForConfig(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return clientset.CoreV1().RESTClient()
}

// await returns the first answer that meets the condition.
func (a *strategyRun) await(what string, met func(cluster.Answer) bool) cluster.Answer {
	a.t.Helper()
	late := time.NewTimer(soon)
	defer late.Stop()
	var last cluster.Answer
	for {
		select {
		case last = <-a.answers:
			if met(last) {
				return last
			}
		case <-late.C:
			a.t.Fatalf("there was no %s within %s; the last answer is %+v", what, soon, last)
		}
	}
}

// awaitAnswer waits for a complete answer with these nodes. Both lists are sorted.
func (a *strategyRun) awaitAnswer(nodes, keep []cluster.Node) {
	a.t.Helper()
	a.await("complete answer", func(got cluster.Answer) bool {
		return got.Err == nil && slices.Equal(slices.Sorted(slices.Values(got.Nodes)), nodes) &&
			slices.Equal(slices.Sorted(slices.Values(got.Unready)), keep)
	})
}
