package cluster_test

import (
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/linkapi"
	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/strategy/static"
)

// A registry is a user's strategy, whose fields could hold anything.
type registry struct {
	Hosts

	Service, Password, DSN string
}

// A watcher is a user's strategy whose list may change at any time.
type watcher struct {
	Hosts
	sync.Mutex

	Current []string
}

type wrapped struct{ cluster.Strategy }

func TestWhatAFingerprintCovers(t *testing.T) {
	t.Parallel()
	seed, hosts := Hosts{Node1}, []string{IP(1), IP(2), IP(3)}
	for name, tt := range map[string]struct {
		a, b             cluster.Strategy
		stable, volatile bool // the part differs
	}{
		"a pointer":          {a: static.Strategy{Hosts: hosts}, b: &static.Strategy{Hosts: hosts}},
		"a built-in setting": {a: static.Strategy{Hosts: hosts}, b: static.Strategy{Hosts: hosts[:1]}, stable: true},
		"a wrapped setting":  {a: wrapped{static.Strategy{Hosts: hosts}}, b: wrapped{static.Strategy{Hosts: hosts[:1]}}, stable: true},
		"a list with a lock": {a: &watcher{Hosts: seed}, b: &watcher{Hosts: seed, Current: hosts}},
		"a password":         {a: registry{Hosts: seed, Password: "old"}, b: registry{Hosts: seed, Password: "new"}},
		"a user's setting":   {a: registry{Hosts: seed, Service: "web"}, b: registry{Hosts: seed, Service: "search"}, volatile: true},
		"a hidden password":  {a: registry{Hosts: seed, DSN: "app:old@db"}, b: registry{Hosts: seed, DSN: "app:new@db"}, volatile: true},
	} {
		RunInFleet(t, name, func(f *Fleet) {
			observer := f.Start(IP(1), Hosts{}, Release{})
			f.Start(IP(2), tt.a, Release{})
			f.Start(IP(3), tt.b, Release{})
			time.Sleep(5 * time.Second)

			links := inside.Control(observer.Sup).Snapshot().Links
			differs := links[0].Service ^ links[1].Service
			if differs&^linkapi.VolatileBits != 0 != tt.stable || differs&linkapi.VolatileBits != 0 != tt.volatile {
				f.Errorf("the fingerprints are %016x and %016x; want %+v", links[0].Service, links[1].Service, tt)
			}
		})
	}
}
