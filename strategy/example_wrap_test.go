package strategy_test

import (
	"context"
	"fmt"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/strategy/static"
)

// addOnly wraps a strategy so that it never removes a running node.
type addOnly struct{ cluster.Strategy }

func (s addOnly) Run(ctx context.Context, d cluster.Discovery) error {
	report := d.Report
	d.Report = func(a cluster.Answer) {
		a.Complete = false
		report(a)
	}
	return s.Strategy.Run(ctx, d)
}

func (s addOnly) Validate() error {
	if v, ok := s.Strategy.(strategy.Validator); ok {
		return v.Validate()
	}
	return nil
}

func (s addOnly) Nodes() ([]cluster.Node, error) {
	if l, ok := s.Strategy.(strategy.Lister); ok {
		return l.Nodes()
	}
	return nil, nil
}

// A strategy can wrap another one and change its results. Pass on the optional methods too.
func ExampleStrategy_wrap() {
	nodes := addOnly{static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2"}}}
	fmt.Println(nodes.Validate())
	// Output: <nil>
}
