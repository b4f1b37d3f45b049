package metrics

import (
	"cmp"
	"errors"
	"slices"

	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

const (
	memberStateKey = attribute.Key("cluster.member.state")
	roleKey        = attribute.Key("cluster.role")
	singletonKey   = attribute.Key("cluster.singleton")
)

// work holds the instruments that report the members' states, their roles and the singletons.
type work struct {
	state, members, awaited, roles       metric.Int64ObservableUpDownCounter
	running, copies, candidates, missing metric.Int64ObservableUpDownCounter
	failures                             metric.Int64ObservableCounter
}

func newWork(m metric.Meter) (work, error) {
	var errs []error
	count := func(name, description string) metric.Int64ObservableUpDownCounter {
		c, err := m.Int64ObservableUpDownCounter(name, metric.WithUnit("{member}"), metric.WithDescription(description))
		errs = append(errs, err)
		return c
	}

	failures, err := m.Int64ObservableCounter("cluster.singleton.failures", metric.WithUnit("{failure}"),
		metric.WithDescription("Times that a singleton has ended early on this node."))
	errs = append(errs, err)

	w := work{
		failures:   failures,
		state:      count("cluster.self.state", "1 for the state of this node, or the reason why it is not ready."),
		members:    count("cluster.member.count", "Members, including this node."),
		awaited:    count("cluster.awaited.count", "Former members that have failed with work, and may still return."),
		roles:      count("cluster.role.ready.count", "Ready members with a role."),
		running:    count("cluster.singleton.running", "1 if a singleton runs on this node."),
		copies:     count("cluster.singleton.copies", "Members that run a singleton, as far as this node sees."),
		candidates: count("cluster.singleton.candidates", "Members that could run a singleton."),
		missing:    count("cluster.singleton.missing_offers", "How many more members must offer a singleton."),
	}
	return w, errors.Join(errs...)
}

func (w work) observeMembers(o metric.Observer, members []transport.Member) {
	// States that no member has are reported as 0, so that alerts can rely on their series.
	states := map[string]int64{
		string(transport.Ready): 0, string(transport.Stopping): 0, string(transport.Joining): 0,
		string(transport.HeldBack): 0, string(transport.Removed): 0, string(transport.HalfConnected): 0,
	}
	roles := map[string]int64{}
	var own string
	for _, m := range members {
		state := cmp.Or(string(m.Reason), string(m.State))
		states[state]++
		if m.Self {
			own = state
		}
		for _, role := range m.Roles {
			roles[role] += oneIf(m.State == transport.Ready)
		}
	}

	for state, n := range states {
		with := metric.WithAttributes(memberStateKey.String(state))
		o.ObserveInt64(w.state, oneIf(state == own), with)
		o.ObserveInt64(w.members, n, with)
	}
	for role, n := range roles {
		o.ObserveInt64(w.roles, n, metric.WithAttributes(roleKey.String(role)))
	}
}

func (w work) observeSingletons(o metric.Observer, s status.Status) {
	for _, x := range s.Singletons {
		with := metric.WithAttributes(singletonKey.String(x.Name))
		o.ObserveInt64(w.running, oneIf(slices.Contains(x.RunsOn, s.Self)), with)
		o.ObserveInt64(w.copies, int64(len(x.RunsOn)), with)
		o.ObserveInt64(w.failures, x.Failures, with)
		o.ObserveInt64(w.candidates, int64(x.Candidates), with)
		o.ObserveInt64(w.missing, int64(max(0, x.MinMembers-x.Offers)), with)
	}
}

func oneIf(condition bool) int64 {
	if condition {
		return 1
	}
	return 0
}
