//go:build !older

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// scaleGroups are the clusters that runScale measures by default, one after the other.
// Within a group, a cluster starts while the one before waits for its network, which saves some minutes.
const scaleGroups = "mesh:10,mesh:50,mesh:100 memberlist:10,memberlist:50,memberlist:100,memberlist-alone:100,memberlist:200 memberlist-slow:500 memberlist-slow:1000"

// scaleSmall is the size up to which a cut must end every link between the hosts. Larger
// clusters take longer to give up on the last nodes; their rows say how many links were left.
const scaleSmall = 100

// scaleSeeds is how many nodes every supervisor gets. The others find each other.
const scaleSeeds = 10

// A scaleRow is what was measured of one cluster. Memory, CPU and bytes are those of one
// node, in bytes, seconds per second, and bytes per second.
type scaleRow struct {
	Transport string  `json:"transport"`
	Nodes     int     `json:"nodes"`
	Memory    float64 `json:"memory"`
	CPU       float64 `json:"cpu"`
	Sent      float64 `json:"sent"`
	Form      float64 `json:"form_s"`
	Notice    float64 `json:"notice_s"`
	Heal      float64 `json:"heal_s"`      // 0 means never
	Stale     int     `json:"stale_links"` // between the hosts, when the cut ended
}

// runScale measures clusters of different sizes. Each has two hosts, which are network
// namespaces, with a process that has half of the nodes.
func runScale(args []string) error {
	flags := flag.NewFlagSet("bench scale", flag.ContinueOnError)
	cut := flags.Duration("cut", 100*time.Second, "how long the hosts can't reach each other")
	rest := flags.Duration("rest", 10*time.Second, "how long to measure nodes that do nothing")
	update := flags.Bool("update", false, "merge the results into scale.json, scale.svg and the doc comment of transport/memberlist")
	if err := flags.Parse(args); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	groups := flags.Args()
	if len(groups) == 0 {
		groups = strings.Fields(scaleGroups)
	}
	files := scaleFiles{"scale.json", "scale.svg", "../../transport/memberlist/doc.go"}
	var rows []scaleRow
	var errs []error
	for _, g := range groups {
		measured, err := measureGroup(ctx, strings.Split(g, ","), *rest, *cut)
		rows, errs = append(rows, measured...), append(errs, err)
		if *update {
			errs = append(errs, files.update(measured))
		}
	}
	fmt.Print(scaleTable(rows))
	return errors.Join(errs...)
}

// measureGroup measures some clusters. Each starts once the network of the one before is
// cut. Those that fail are left out.
func measureGroup(ctx context.Context, names []string, rest, cut time.Duration) ([]scaleRow, error) {
	rows, errs := make([]scaleRow, len(names)), make([]error, len(names))
	var running sync.WaitGroup
	for i, name := range names {
		turn, next := context.WithCancel(ctx)
		running.Go(func() {
			defer next()
			rows[i], errs[i] = measureCluster(ctx, name, rest, cut, next)
		})
		<-turn.Done()
	}
	running.Wait()
	return slices.DeleteFunc(rows, func(r scaleRow) bool { return r.Nodes == 0 }), errors.Join(errs...)
}

// measureCluster measures one cluster. It calls waiting when it cuts the network.
func measureCluster(ctx context.Context, name string, rest, cut time.Duration, waiting func()) (scaleRow, error) {
	c, err := newScaleCluster(ctx, name)
	if err != nil {
		return scaleRow{}, fmt.Errorf("%s: %w", name, err)
	}
	defer c.hosts.stop()
	for _, step := range []struct {
		name string
		run  func() error
	}{
		{"forming", c.form},
		{"resting", func() error { return c.rest(rest) }},
		{"noticing", c.notice},
		{"cutting", func() error { waiting(); return c.partition(ctx, cut) }},
		{"healing", func() error { return c.heal(ctx) }},
	} {
		if err := step.run(); err != nil {
			return scaleRow{}, fmt.Errorf("%s: %s: %w", name, step.name, err)
		}
		fmt.Fprintf(os.Stderr, "after %s: %+v\n", step.name, c.row)
	}
	return c.row, nil
}

// A scaleCluster is two hosts. The first has the victim, too.
type scaleCluster struct {
	hosts crowd
	parts [2]Part
	row   scaleRow
}

// newScaleCluster makes a cluster from "transport:nodes".
func newScaleCluster(ctx context.Context, name string) (*scaleCluster, error) {
	kind, size, _ := strings.Cut(name, ":")
	n, err := strconv.Atoi(size)
	if !slices.Contains(scaleKinds(), kind) || err != nil || n < 4 {
		return nil, fmt.Errorf("want one of %q, a colon, and at least 4 nodes", scaleKinds())
	}
	const port = 10_000
	c := &scaleCluster{row: scaleRow{Transport: kind, Nodes: n}}
	c.parts[0] = Part{Kind: kind, IP: "10.77.0.1", First: port, Last: port + (n-1)/2 - 1, Victim: true}
	c.parts[1] = Part{Kind: kind, IP: "10.77.0.2", First: port, Last: port + n/2 - 1}
	var seeds []string
	for i := range min(scaleSeeds, n-2) {
		seeds = append(seeds, fmt.Sprintf("%s:%d", c.parts[i%2].IP, port+i/2))
	}
	if kind == scaleSlow {
		seeds = seeds[:2] // one on each host
	}
	for i := range c.parts {
		c.parts[i].Seeds = seeds
		host, err := startBy(ctx, []string{"unshare", "--net"})
		if err != nil {
			c.hosts.stop()
			return nil, err
		}
		c.hosts = append(c.hosts, host)
		if err := host.call("Node.CPU", new(nothing), new(time.Duration)); err != nil { // it runs, in its namespace
			c.hosts.stop()
			return nil, fmt.Errorf("making a network namespace, which needs root: %w", err)
		}
	}
	pid := func(i int) string { return strconv.Itoa(c.hosts[i].cmd.Process.Pid) }
	err = system(ctx, "ip", "link", "add", "eth0", "netns", pid(0), "type", "veth", "peer", "name", "eth0", "netns", pid(1))
	if err == nil {
		err = c.hosts.begin("Scale.Address", func(i int) any { return c.parts[i].IP }, none)()
	}
	if err == nil {
		err = c.hosts.begin("Scale.Open", func(i int) any { return c.parts[i] }, none)()
	}
	if err != nil {
		c.hosts.stop()
		return nil, err
	}
	return c, nil
}

// last calls a method of both hosts that returns a time, and returns the later one.
func (c *scaleCluster) last(method string, arg any) (time.Duration, error) {
	at := make([]time.Duration, len(c.hosts))
	err := c.hosts.begin(method, func(int) any { return arg }, func(i int) any { return &at[i] })()
	return slices.Max(at), err
}

// form has the nodes find each other.
func (c *scaleCluster) form() error {
	began, err := monotonic()
	if err := errors.Join(err, c.hosts.begin("Scale.Start", none, none)()); err != nil {
		return err
	}
	at, err := c.last("Scale.Linked", c.row.Nodes-1)
	c.row.Form = (at - began).Seconds()
	return err
}

// rest measures what a node costs. The victim isn't counted.
func (c *scaleCluster) rest(d time.Duration) error {
	costs := make([]Upkeep, len(c.hosts))
	err := c.hosts.begin("Scale.Rest", func(int) any { return d }, func(i int) any { return &costs[i] })()
	for _, u := range costs {
		nodes := float64(c.row.Nodes - 1)
		c.row.Memory += u.Memory / nodes
		c.row.CPU += u.CPU / nodes
		c.row.Sent += u.Sent / nodes
	}
	return err
}

// notice kills the victim.
func (c *scaleCluster) notice() error {
	var killed time.Duration
	if err := c.hosts[0].call("Scale.Kill", new(nothing), &killed); err != nil {
		return err
	}
	at, err := c.last("Scale.Without", fmt.Sprintf("%s:%d", c.parts[0].IP, c.parts[0].Last+1))
	c.row.Notice = (at - killed).Seconds()
	return err
}

// partition cuts the network, and waits.
func (c *scaleCluster) partition(ctx context.Context, d time.Duration) (err error) {
	if err := c.hosts.begin("Scale.Cut", same(true), none)(); err != nil {
		return err
	}
	c.row.Stale, err = c.acrossAfter(ctx, d)
	return err
}

// acrossAfter waits, and counts the links from one host to the other.
func (c *scaleCluster) acrossAfter(ctx context.Context, d time.Duration) (int, error) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	var links [2]int
	err := c.hosts.begin("Scale.Across", none, func(i int) any { return &links[i] })()
	return links[0] + links[1], err
}

// heal repairs the network. A cluster without supervisors counts as never healing if it has no
// link between its hosts a minute later.
func (c *scaleCluster) heal(ctx context.Context) error {
	if c.row.Stale > 0 && c.row.Nodes <= scaleSmall {
		return fmt.Errorf("%d links between the hosts have outlasted the cut; cut the network for longer", c.row.Stale)
	}
	began, err := monotonic()
	if err := errors.Join(err, c.hosts.begin("Scale.Cut", same(false), none)()); err != nil {
		return err
	}
	if c.row.Transport == scaleAlone {
		links, err := c.acrossAfter(ctx, time.Minute)
		if links > 0 {
			return fmt.Errorf("memberlist alone has %d links between the hosts again", links)
		}
		return err
	}
	at, err := c.last("Scale.Linked", c.row.Nodes-2)
	c.row.Heal = (at - began).Seconds()
	return err
}
