//go:build !older

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"time"
)

// scaleGroups are the clusters that runScale measures by default, one after the other.
// Those of one group have their networks cut at the same time, which saves some minutes.
const scaleGroups = "mesh:10,mesh:50,mesh:100,memberlist:10,memberlist:50,memberlist:100,memberlist-alone:100,memberlist:200 memberlist:500 memberlist:1000"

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
	Heal      float64 `json:"heal_s"` // 0 means never
}

// runScale measures clusters of different sizes. Each has two hosts, which are network
// namespaces, with a process that has half of the nodes.
func runScale(args []string) error {
	flags := flag.NewFlagSet("bench scale", flag.ContinueOnError)
	cut := flags.Duration("cut", 100*time.Second, "how long the hosts can't reach each other")
	rest := flags.Duration("rest", 10*time.Second, "how long to measure nodes that do nothing")
	from := flags.String("from", "", "measure nothing: report what -json has written to this `file`")
	asJSON := flags.String("json", "", "write the results to this `file`, too")
	svg := flags.String("svg", "", "plot them into this `file`, too")
	if err := flags.Parse(args); err != nil {
		return err
	}
	var rows []scaleRow
	var failed error
	if *from != "" {
		b, err := os.ReadFile(*from)
		if err := cmp.Or(err, json.Unmarshal(b, &rows)); err != nil {
			return fmt.Errorf("-from: %w", err)
		}
	} else {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
		defer stop()
		groups := flags.Args()
		if len(groups) == 0 {
			groups = strings.Fields(scaleGroups)
		}
		for _, g := range groups {
			measured, err := measureGroup(ctx, strings.Split(g, ","), *rest, *cut)
			rows, failed = append(rows, measured...), errors.Join(failed, err)
		}
	}
	return errors.Join(failed,
		write("-", func(w io.Writer) error { return writeScaleTable(w, rows) }),
		write(*asJSON, func(w io.Writer) error {
			e := json.NewEncoder(w)
			e.SetIndent("", "  ")
			return e.Encode(rows)
		}),
		write(*svg, func(w io.Writer) error { return writeScalePlot(w, rows) }))
}

// measureGroup measures some clusters one after the other, and then cuts all of their
// networks.
func measureGroup(ctx context.Context, names []string, rest, cut time.Duration) (rows []scaleRow, err error) {
	var clusters []*scaleCluster
	defer func() {
		for _, c := range clusters {
			c.hosts.stop()
		}
	}()
	for _, name := range names {
		c, err := newScaleCluster(ctx, name)
		if err != nil {
			return rows, fmt.Errorf("%s: %w", name, err)
		}
		clusters = append(clusters, c)
		if err := errors.Join(c.form(), c.rest(rest), c.notice(), c.cut(true)); err != nil {
			return rows, fmt.Errorf("%s: %w", name, err)
		}
		c.healAt = time.Now().Add(cut)
		fmt.Fprintf(os.Stderr, "%s: %+v\n", name, c.row)
	}
	for i, c := range clusters {
		select {
		case <-time.After(time.Until(c.healAt)):
		case <-ctx.Done():
			return rows, ctx.Err()
		}
		if err := c.heal(); err != nil {
			return rows, fmt.Errorf("%s: %w", names[i], err)
		}
		c.hosts.stop()
		rows = append(rows, c.row)
		fmt.Fprintf(os.Stderr, "%s: %+v\n", names[i], c.row)
	}
	return rows, nil
}

// A scaleCluster is two hosts. The first has the victim, too.
type scaleCluster struct {
	hosts  crowd
	parts  [2]Part
	row    scaleRow
	healAt time.Time
}

// newScaleCluster makes a cluster from "transport:nodes".
func newScaleCluster(ctx context.Context, name string) (*scaleCluster, error) {
	kind, size, _ := strings.Cut(name, ":")
	n, err := strconv.Atoi(size)
	if !slices.Contains([]string{scaleMesh, scaleMemberlist, scaleAlone}, kind) || err != nil || n < 4 {
		return nil, fmt.Errorf("want %s, %s or %s, a colon, and at least 4 nodes", scaleMesh, scaleMemberlist, scaleAlone)
	}
	const port = 10_000
	c := &scaleCluster{row: scaleRow{Transport: kind, Nodes: n}}
	c.parts[0] = Part{Kind: kind, IP: "10.77.0.1", First: port, Last: port + (n-1)/2 - 1, Victim: true}
	c.parts[1] = Part{Kind: kind, IP: "10.77.0.2", First: port, Last: port + n/2 - 1}
	var seeds []string
	for i := range min(scaleSeeds, n-2) {
		seeds = append(seeds, fmt.Sprintf("%s:%d", c.parts[i%2].IP, port+i/2))
	}
	for i := range c.parts {
		c.parts[i].Seeds = seeds
		host, err := startBy(ctx, []string{"unshare", "--net"})
		if err != nil {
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

func (c *scaleCluster) cut(cut bool) error {
	return c.hosts.begin("Scale.Cut", func(int) any { return cut }, none)()
}

// heal repairs the network. Clusters without supervisors get half a minute to show that they
// remain apart.
func (c *scaleCluster) heal() error {
	most := func() (int, error) {
		links := make([]int, len(c.hosts))
		err := c.hosts.begin("Scale.Most", none, func(i int) any { return &links[i] })()
		return slices.Max(links), err
	}
	links, err := most()
	if err != nil {
		return err
	}
	if links >= c.row.Nodes/2 {
		return fmt.Errorf("during the cut, a node still has %d links; cut the network for longer", links)
	}
	began, err := monotonic()
	if err := errors.Join(err, c.cut(false)); err != nil {
		return err
	}
	if c.row.Transport == scaleAlone {
		time.Sleep(30 * time.Second)
		if links, err = most(); links >= c.row.Nodes/2 {
			return errors.New("memberlist alone has healed")
		}
		return err
	}
	at, err := c.last("Scale.Linked", c.row.Nodes-2)
	c.row.Heal = (at - began).Seconds()
	return err
}
