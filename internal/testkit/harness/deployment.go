package harness

import (
	"context"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
)

// patience is how long a deployment waits for a new pod to become ready.
const patience = 100 * time.Second

// A Deployment is a fleet that imitates Kubernetes: it starts and replaces pods, and tells them which pods exist.
type Deployment struct {
	*Fleet

	Strategy cluster.Strategy // for new pods. If it's nil, they learn of each other from Publish.
	API      bool             // Publish imitates the Kubernetes API, which says which pods are serving, instead of DNS
	Lag      time.Duration    // how long the deployment takes to notice that pods are ready
}

// IsReady also reports true for a pod that doesn't have the library.
func IsReady(p *Instance) bool { return p.Sup == nil || p.Sup.Members().Self().State == cluster.Ready }

// Deploy starts n pods together on new hosts, and doesn't wait for them.
func (d *Deployment) Deploy(n int, r Release) (pods []*Instance) {
	d.Helper()
	for range n {
		pods = append(pods, d.Start(IP(d.Booted+1), d.Strategy, r))
	}
	return pods
}

// ScaleUp is like Deploy, but waits until the pods are ready.
func (d *Deployment) ScaleUp(n int, r Release) []*Instance {
	d.Helper()
	pods := d.Deploy(n, r)
	d.WantReady(time.Minute, pods...)
	return pods
}

// Remove stops pods gracefully, one after the other.
func (d *Deployment) Remove(pods ...*Instance) {
	for _, p := range pods {
		p.Stop()
		d.Delist(p)
	}
}

// Delist takes a pod out of the deployment without stopping it.
func (d *Deployment) Delist(p *Instance) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.Instances = slices.DeleteFunc(d.Instances, func(other *Instance) bool { return other == p })
}

// Replace stops a pod and then starts another on a new host, as a StatefulSet does.
func (d *Deployment) Replace(old *Instance, r Release) *Instance {
	d.Helper()
	d.Remove(old)
	return d.Deploy(1, r)[0]
}

// Restart replaces a pod on its own host, and gives the new one a minute to become ready.
func (d *Deployment) Restart(old *Instance, r Release) *Instance {
	d.Helper()
	d.Remove(old)
	p := d.run(old.Host, d.Strategy, r)
	d.ReadyWithin(time.Minute, p)
	return p
}

// RollOut replaces the pods one at a time, with a surge of one. It returns the pod at which it stalled, if any, and
// how many it started.
func (d *Deployment) RollOut(r Release) (stalled *Instance, started int) {
	d.Helper()
	for _, old := range d.Pods() {
		next := d.Deploy(1, r)[0]
		if started++; !d.ReadyWithin(patience, next) {
			return next, started
		}
		d.Remove(old)
	}
	return nil, started
}

// Roll is like RollOut, but ends the test if the rollout stalls.
func (d *Deployment) Roll(r Release) {
	d.Helper()
	if stalled, _ := d.RollOut(r); stalled != nil {
		d.Fatalf("the rollout stalled at %s: %s", stalled.Host.IP(), stalled.Sup.Status().NotReady)
	}
}

// ReadyWithin reports whether all the pods are ready after at most the given time.
func (d *Deployment) ReadyWithin(limit time.Duration, pods ...*Instance) bool {
	for began := time.Now(); time.Since(began) < limit; {
		d.Publish()
		time.Sleep(min(time.Second+time.Since(began)/2, limit-time.Since(began)))
		if !slices.ContainsFunc(pods, func(p *Instance) bool { return !IsReady(p) }) {
			d.Publish()
			time.Sleep(d.Lag)
			return true
		}
	}
	return false
}

// WantReady ends the test unless all the pods are ready in time.
func (d *Deployment) WantReady(limit time.Duration, pods ...*Instance) {
	d.Helper()
	if !d.ReadyWithin(limit, pods...) {
		for _, p := range pods {
			d.Logf("%s: %s", p.Host.IP(), p.Sup.Status().NotReady)
		}
		d.Fatalf("the pods aren't ready after %s", limit)
	}
}

// Pods returns a copy of Instances. It may be called from any goroutine.
func (d *Deployment) Pods() []*Instance {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.Instances)
}

// Listed returns the pods of some services.
func (d *Deployment) Listed(services ...string) (nodes []cluster.Node) {
	for _, p := range d.Pods() {
		if slices.Contains(services, p.Service) {
			nodes = append(nodes, p.Host.Node())
		}
	}
	return nodes
}

// Poll returns a strategy that lists the pods of some services.
func (d *Deployment) Poll(interval time.Duration, services ...string) cluster.Strategy {
	return cluster.Poll(interval, func(context.Context, cluster.Node) ([]cluster.Node, error) {
		return d.Listed(services...), nil
	})
}

// Publish tells each pod which pods its service has now, unless the deployment has a Strategy.
func (d *Deployment) Publish() {
	if d.Strategy != nil {
		return
	}

	answers := map[string]cluster.Answer{}
	for _, p := range d.Instances {
		a := answers[p.Service]
		a.Nodes, a.Complete, a.HidesUnready = append(a.Nodes, p.Host.Node()), true, !d.API
		if d.API && IsReady(p) {
			a.Serving = append(a.Serving, p.Host.Node())
		}
		answers[p.Service] = a
	}
	for _, p := range d.Instances {
		if p.Sup != nil {
			p.Source.Report(answers[p.Service])
		}
	}
}

// HTTPClient returns a client on a host, which opens a connection for each request.
func HTTPClient(h *testnet.Host) *http.Client {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return h.TCP().Dial(ctx, addr) }
	return &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
}
