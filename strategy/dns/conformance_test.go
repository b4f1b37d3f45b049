package dns

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/strategytest"
)

// zone returns a source that is backed by a fake server.
func zone(s Strategy, nodes []cluster.Node) strategytest.Source {
	s.Servers, s.Interval = []string{"10.0.0.53"}, time.Second
	f, name := &fake{says: map[string]string{}}, s.Queries[0]
	kind := " A"
	if s.SRV {
		kind = " SRV"
	}
	source := strategytest.Source{Strategy: faked{s, f}, Faults: map[string]strategytest.Fault{}}
	source.Set = func(nodes ...cluster.Node) {
		text, extra := "NXDOMAIN", "|extra"
		for i, n := range nodes {
			switch {
			case !s.SRV:
				text += fmt.Sprintf("|%s 1 A %s", name, n.Host())
			case s.Names:
				text += fmt.Sprintf("|%s 1 SRV 0 50 %d %s", name, n.Port(), n.Host())
			default:
				text += fmt.Sprintf("|%s 1 SRV 0 50 %d p%d.", name, n.Port(), i)
				extra += fmt.Sprintf("|p%d. 1 A %s", i, n.Host())
			}
		}
		if len(nodes) > 0 {
			text = strings.TrimPrefix(text, "NXDOMAIN")
		}
		f.set(name+kind, text+extra)
	}
	source.Set(nodes...)
	for _, text := range []string{"SERVFAIL", "silent", "garbage", "tc"} {
		key := "10.0.0.53:53 " + name + kind
		source.Faults[text] = strategytest.Fault{Break: func() { f.set(key, text) }, Mend: func() { f.set(key, "") }}
	}
	return source
}

func TestConformance(t *testing.T) {
	names := []cluster.Node{"web-0.internal.:4370", "web-1.internal.:4370", "web-2.internal.:4370", "web-3.internal.:4371"}
	for name, tt := range map[string]struct {
		strategy Strategy
		nodes    []cluster.Node
	}{
		"complete":  {Strategy{Queries: []string{"web."}, Port: 4370, Complete: true}, nil},
		"partial":   {Strategy{Queries: []string{"web."}, Port: 4370}, nil},
		"SRV":       {Strategy{Queries: []string{"web."}, SRV: true, Complete: true}, nil},
		"SRV names": {Strategy{Queries: []string{"web."}, SRV: true, Names: true, Complete: true}, names},
	} {
		t.Run(name, func(t *testing.T) {
			strategytest.Test(t, strategytest.Harness{
				Bubble: true, NeverComplete: !tt.strategy.Complete, Nodes: tt.nodes, Within: time.Minute, Quiet: 5 * time.Second,
				New: func(_ testing.TB, nodes ...cluster.Node) strategytest.Source { return zone(tt.strategy, nodes) },
			})
		})
	}
}

// TestConformanceOfResolver uses a function instead of servers.
func TestConformanceOfResolver(t *testing.T) {
	strategytest.Test(t, strategytest.Harness{Bubble: true, New: func(_ testing.TB, nodes ...cluster.Node) strategytest.Source {
		var mu sync.Mutex
		var broken error
		set := func(list []cluster.Node, err error) {
			mu.Lock()
			defer mu.Unlock()
			nodes, broken = list, err
		}
		resolve := func(context.Context, string) (hosts []string, err error) {
			mu.Lock()
			defer mu.Unlock()
			for _, n := range nodes {
				hosts = append(hosts, n.Host())
			}
			return hosts, broken
		}
		return strategytest.Source{
			Strategy: Strategy{Queries: []string{"web"}, Port: 4370, Resolver: resolve, Interval: 20 * time.Millisecond, Complete: true},
			Set:      func(list ...cluster.Node) { set(list, nil) },
			Faults: map[string]strategytest.Fault{"an error": {
				Break: func() { set(nodes, errors.New("broken")) },
				Mend:  func() { set(nodes, nil) },
			}},
		}
	}})
}
