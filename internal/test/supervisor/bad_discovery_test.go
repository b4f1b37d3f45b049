package supervisor_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/dns"
	"github.com/libcluster-go/cluster/strategy/hostsfile"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// resolving is the dns strategy for a name whose records the test controls.
func resolving(name string, records func() []string) cluster.Strategy {
	return dns.Strategy{Queries: []string{name}, Resolver: func(context.Context, string) ([]string, error) { return records(), nil }}
}

func noRecords() []string { return nil }

func TestAStalledReleaseNamesTheCause(t *testing.T) {
	t.Parallel()
	release := withSecret(mesh.NewSecret())
	for name, tt := range map[string]struct {
		strategy cluster.Strategy
		cause    string
	}{
		"a misspelled name":       {resolving("wbe.test.", noRecords), "it lists nobody"},
		"another service":         {resolving("db.test.", func() []string { return []string{IP(9)} }), "only other addresses … 10.0.0.9"},
		"a failure":               {Polls(Failure()), "its lookups fail"},
		"another port":            {Polls(List("10.0.0.9:22")), "10.0.0.9:22 … another protocol"},
		"another port, by hand":   {static.Strategy{Hosts: []string{IP(9)}, Port: 22}, "10.0.0.9:22 … another protocol"},
		"a port that isn't there": {dns.Strategy{Queries: []string{"web.test."}, Port: 80, Resolver: lookUpThree}, "10.0.0.1:80"},
	} {
		RunInFleet(t, name, func(f *Fleet) {
			greet(listen(f, 9, ":22"))
			var added atomic.Bool
			good := resolving("web.test.", func() []string {
				if added.Load() {
					return []string{IP(1), IP(2), IP(3)}
				}
				return []string{IP(1), IP(2)}
			})
			f.Start(IP(1), good, release)
			f.Start(IP(2), good, release)
			time.Sleep(time.Minute)

			added.Store(true)
			n := f.Start(IP(3), tt.strategy, release)
			time.Sleep(15 * time.Second)
			wantNotReady(f, n, `"web" finds no member … `+tt.cause+" … roll back")
			wantLog(f, n, Warning+" … keeps it from joining … "+tt.cause)
			if got := n.Sup.Status().Topologies[0]; got.FailingSince.IsZero() {
				f.Errorf("got %+v; want a topology that is failing", got)
			}

			time.Sleep(10 * time.Minute)
			wantNotReady(f, n, tt.cause)
			if !IsReady(f.Node(1)) || !IsReady(f.Node(2)) {
				f.Error("an old node has stopped serving")
			}
		})
	}
}

func lookUpThree(context.Context, string) ([]string, error) {
	return []string{IP(1), IP(2), IP(3)}, nil
}

// In each case, the running nodes list and dial node 3, whose own discovery finds none of them.
func TestAGoodReleaseJoinsAlthoughItFindsNoMember(t *testing.T) {
	t.Parallel()
	seed := static.Strategy{Hosts: []string{IP(9)}}
	for name, strategy := range map[string]cluster.Strategy{
		"its DNS cache is stale":   resolving("web.test.", func() []string { return []string{IP(9)} }),
		"its seed is down":         seed,
		"the same, by pointer":     &seed,
		"gossip names a dead node": RunFunc(func(_ context.Context, d cluster.Discovery) error { d.Report(Hint("10.0.0.9")); return nil }),
	} {
		RunInFleet(t, name, func(f *Fleet) {
			f.Net.Boot(IP(9))
			good := dns.Strategy{Queries: []string{"web.test."}, Resolver: lookUpThree}
			f.Start(IP(1), good, Release{})
			f.Start(IP(2), good, Release{})
			time.Sleep(time.Minute)
			testutil.Must(f, f.Start(IP(3), strategy, Release{}).Sup.WaitReady(testutil.Within(f, 2100*time.Millisecond)))
			f.WantLinks("once it's ready", 2, 2, 2)
		})
	}
}

func TestANodeRestartsDuringAnOutageOfDiscovery(t *testing.T) {
	t.Parallel()
	for name, outage := range map[string]func() cluster.Answer{
		"lookups fail": Failure, "DNS has lost its records": func() cluster.Answer { return polled() },
	} {
		RunInFleet(t, name, func(f *Fleet) {
			for range 3 {
				f.Add(Release{})
			}
			f.Tell(polled(Node1, Node2, Node3), 1, 2, 3)
			time.Sleep(time.Minute)
			f.Tell(outage(), 1, 2)
			f.Node(3).Host.Crash()
			time.Sleep(5 * time.Second)

			n := f.Start(IP(3), nil, Release{})
			n.Source.Report(outage())
			testutil.Must(f, n.Sup.WaitReady(testutil.Within(f, 2100*time.Millisecond)))
			f.WantLinks("once it's ready", 2, 2, 2)
		})
	}
}

func TestANodeDoesNotStartAloneIfTheListHasTheHTTPPort(t *testing.T) {
	InFleet(t, 0, func(f *Fleet) {
		serveHTTP(f, listen(f, 1, ":80"))
		n := f.Start(IP(2), Polls(List("10.0.0.1:80")), withSecret(mesh.NewSecret()))
		time.Sleep(10 * time.Second)
		wantLog(f, n, Warning+" … not TLS … the listed port")

		time.Sleep(10 * time.Minute)
		wantCause(f.T, n, "10.0.0.1:80 … another protocol")
	})
}

// A list of host names reaches the members only through aliases, and its entries may vanish one at a time.
func TestNoWrongHostsFileRemovesMostNodes(t *testing.T) {
	t.Parallel()
	for name, edits := range map[string][]string{
		"it's cut short":       {"h1"},
		"it's empty":           {""},
		"it has other hosts":   {"x y z"},
		"it loses entries":     {"h1 h2 h3 h4", "h1 h2 h3", "h1 h2", "h1"},
		"it has many and one":  {"h5 x y z"},
		"it's cut short twice": {"h1 h2", "h1 h2 h3 h4 h5", "h4 h5"},
	} {
		RunInFleet(t, name, func(f *Fleet) {
			path := filepath.Join(f.TempDir(), "hosts")
			write := func(hosts string) { testutil.ReplaceFile(f, path, strings.ReplaceAll(hosts, " ", "\n")+"\n") }
			write("h1 h2 h3 h4 h5")
			for i := 1; i <= 5; i++ {
				f.Net.SetName(fmt.Sprint("h", i), IP(i))
				f.Start(IP(i), hostsfile.Strategy{Path: path}, Release{})
			}
			time.Sleep(time.Minute)
			for _, hosts := range edits {
				write(hosts)
				time.Sleep(5 * time.Second)
			}
			time.Sleep(2 * time.Minute)

			wantCluster(f, "after the mistake", 1, 2, 3, 4, 5)
			for _, n := range f.Instances {
				wantLog(f, n, Warning+" … discovery lists too few members … stop the nodes")
			}
		})
	}
}

// The readiness probe is public, and an error may quote a credential.
func TestTheReasonForAWaitHidesTheErrorOfALookup(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		running Hosts // what node 1 lists
		expect  int
	}{
		"alone": {}, "with a number": {expect: 2}, "beside a running node": {running: Hosts{Node1, Node2}},
	} {
		RunInFleet(t, name, func(f *Fleet) {
			f.Start(IP(1), tt.running, Release{})
			time.Sleep(time.Minute)
			n := f.Start(IP(2), Polls(Failure()), Release{Expect: tt.expect})
			time.Sleep(time.Minute)
			if got := n.Sup.Status().NotReady; !strings.Contains(got, "fail") || strings.Contains(got, ErrSource.Error()) {
				f.Errorf("the node isn't ready because %q", got)
			}
		})
	}
}
