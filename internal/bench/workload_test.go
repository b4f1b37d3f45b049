package main

import (
	"context"
	"fmt"
	"slices"
	"testing"
)

// A target with a misspelt metric would silently drop out of the table.
func TestEveryTargetIsMeasured(t *testing.T) {
	for _, w := range workloads(fullSizes()) {
		for _, want := range w.targets {
			if !slices.ContainsFunc(w.metrics, func(m metric) bool { return m.name == want.metric && m.peer == want.peer }) {
				t.Errorf("%s doesn't measure %q beside %s", w.name, want.metric, want.peer)
			}
		}
	}
}

func TestPlan(t *testing.T) {
	for _, tt := range []struct {
		name string
		plan plan
		want []string
	}{
		{"everything", plan{}, []string{"a/floor {1 3}", "a, inline/floor {2 3}", "a/NATS {1 4}", "b/ {1 0}"}},
		{
			"goals, with an older build",
			plan{goalsOnly: true, older: build{"abc", "old"}},
			[]string{"a/floor {1 3}", "a, inline/floor {2 3}", "a, abc/floor {5 3}", "b/abc {1 5}"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runs := 0
			c := tt.plan.benchCase(workload{
				metrics: []metric{{name: "a", peer: kindFloor}, {name: "a", peer: kindNATS}, {name: "b", peer: kindOlder}},
				targets: []target{{"a", kindFloor, atMost(1), atMost(2)}, {"b", kindOlder, atMost(1), goal{}}},
				run: func(ctx context.Context, kind string) (map[string]float64, error) {
					runs++
					v := map[string]float64{kindMesh: 1, kindInline: 2, kindFloor: 3, kindNATS: 4}[kind]
					program, err := programOf(ctx)
					if program == "old" {
						v *= 5
					}
					return map[string]float64{"a": v, "b": v}, err
				},
			})
			readings, err := c.run(t.Context(), 0)
			must(t, err)
			var got []string
			for i, m := range c.metrics {
				got = append(got, fmt.Sprintf("%s/%s %v", m.name, m.peer, readings[i]))
			}
			if !slices.Equal(got, tt.want) || runs != 4 {
				t.Errorf("got %q in %d runs; want %q in 4", got, runs, tt.want)
			}
		})
	}
}
