//go:build !older

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	swim "github.com/hashicorp/memberlist"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/memberlist"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// The clusters that scale can measure.
const (
	scaleMesh       = "mesh"
	scaleMemberlist = "memberlist"
	scaleSlow       = "memberlist-slow"  // see scaleslow.go
	scaleAlone      = "memberlist-alone" // without supervisors
)

func scaleKinds() []string { return []string{scaleMesh, scaleMemberlist, scaleSlow, scaleAlone} }

// scaleWithin is how long anything may take.
const scaleWithin = 10 * time.Minute

// Scale is what a child does that is one of the two hosts of a cluster. Its methods are
// called one at a time.
type Scale struct {
	part   Part
	nodes  []scaleNode
	before Footprint
	victim *process
}

// A Part is the nodes of one host.
type Part struct {
	Kind        string
	IP          string
	First, Last int      // ports
	Seeds       []string // the nodes that every supervisor gets
	Victim      bool     // a process of its own has one more node, with the port after Last
}

type scaleNode interface {
	transport.Transport
	Close() error
}

// Address gives this host its address.
func (s *Scale) Address(ip string, _ *nothing) error {
	return errors.Join(
		system(context.Background(), "ip", "link", "set", "lo", "up"),
		system(context.Background(), "ip", "address", "add", ip+"/24", "dev", "eth0"),
		system(context.Background(), "ip", "link", "set", "eth0", "up"))
}

// Open starts the nodes. They don't know each other yet.
func (s *Scale) Open(p Part, _ *nothing) error {
	s.part, s.before = p, footprint()
	for port := p.First; port <= p.Last; port++ {
		n, err := openScaleNode(p.Kind, fmt.Sprintf("%s:%d", p.IP, port))
		if err != nil {
			return err
		}
		if p.Kind == scaleSlow {
			n = slowNode{n}
		}
		s.nodes = append(s.nodes, n)
	}
	if !p.Victim {
		return nil
	}
	victim := p
	victim.First, victim.Last, victim.Victim = p.Last+1, p.Last+1, false
	var err error
	if s.victim, err = start(context.Background()); err != nil {
		return err
	}
	return s.victim.call("Scale.Open", victim, new(nothing))
}

func openScaleNode(kind, addr string) (scaleNode, error) {
	log := slog.New(slog.DiscardHandler)
	if kind == scaleMesh {
		return mesh.Listen(mesh.Config{Secrets: []string{secret}, Bind: addr, Logger: log})
	}
	return memberlist.Listen(memberlist.Config{Secrets: []string{secret}, Logger: log, Settings: func(c *swim.Config) {
		n := transport.Node(addr)
		c.BindAddr, c.BindPort = n.Host(), n.Port()
		if kind == scaleSlow {
			slowDown(c)
		}
	}})
}

// Start starts a supervisor for each node.
func (s *Scale) Start(_ nothing, _ *nothing) error {
	ctx, cancel := context.WithTimeout(context.Background(), scaleWithin)
	defer cancel()
	topology := cluster.Topology{Name: "all", Strategy: static.Strategy{Hosts: s.part.Seeds}}
	for _, n := range s.nodes {
		if s.part.Kind == scaleAlone {
			if err := n.Connect(ctx, transport.Node(s.part.Seeds[0])); err != nil && !errors.Is(err, transport.ErrSelf) {
				return err
			}
			continue
		}
		_, err := cluster.Start(context.Background(), []cluster.Topology{topology},
			cluster.WithTransport(n), cluster.WithLogger(slog.New(slog.DiscardHandler)))
		if err == nil && s.part.Kind == scaleSlow {
			// One at a time: hundreds of joins at once time out on one machine, and are repeated.
			time.Sleep(100 * time.Millisecond)
			err = until(ctx, "a node has joined", func() bool { return len(n.Links()) > 0 })
		}
		if err != nil {
			return err
		}
	}
	if s.victim != nil {
		return s.victim.call("Scale.Start", new(nothing), new(nothing))
	}
	return nil
}

// Linked waits until each node has so many links, and returns when that was so.
func (s *Scale) Linked(links int, at *time.Duration) error {
	return s.await(at, fmt.Sprintf("every node has %d links", links), func(n scaleNode) bool { return len(n.Links()) == links })
}

// await waits until something is so for all nodes at once.
func (s *Scale) await(at *time.Duration, what string, met func(scaleNode) bool) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), scaleWithin)
	defer cancel()
	last := 0 // the node for which it wasn't so; to ask it first is cheap
	reported := time.Now()
	err = until(ctx, what, func() bool {
		if time.Since(reported) > 20*time.Second {
			reported = time.Now()
			s.progress(what)
		}
		if !met(s.nodes[last]) {
			time.Sleep(time.Duration(len(s.nodes)/100) * 50 * time.Millisecond) // asking a large cluster costs CPU
			return false
		}
		last = max(0, slices.IndexFunc(s.nodes, func(n scaleNode) bool { return !met(n) }))
		return met(s.nodes[last])
	})
	if err != nil {
		return fmt.Errorf("%w; %s has %d links", err, s.nodes[last].Self(), len(s.nodes[last].Links()))
	}
	*at, err = monotonic()
	return err
}

// progress shows whether a long wait is getting anywhere, and whether the CPU limits it.
func (s *Scale) progress(what string) {
	var links []float64
	for _, n := range s.nodes {
		links = append(links, float64(len(n.Links())))
	}
	used, _ := cpuTime() // only for this line
	fmt.Fprintf(os.Stderr, "%s waits until %s: links %+v, CPU so far %.0f s\n", s.part.IP, what, summarize(links), used.Seconds())
}

// An Upkeep is what the nodes of a host cost while nothing happens.
type Upkeep struct {
	Memory float64 // bytes
	CPU    float64 // seconds per second
	Sent   float64 // bytes per second
}

// Rest measures that for some time.
func (s *Scale) Rest(d time.Duration, u *Upkeep) error {
	if err := s.settle(); err != nil {
		return err
	}
	u.Memory = footprint().Held - s.before.Held
	sent, err := sentBytes()
	if err != nil {
		return err
	}
	cost, err := metered(func() error { time.Sleep(d); return nil })
	if err != nil {
		return err
	}
	after, err := sentBytes()
	u.CPU, u.Sent = cost.CPU.Seconds()/cost.Wall.Seconds(), (after-sent)/cost.Wall.Seconds()
	return err
}

// gossiping is a rate in bytes per second. A memberlist node sends several times as much
// while it passes on news, and much less once there is none.
const gossiping = 1500

// settle waits until the nodes have stopped talking about how the cluster formed.
func (s *Scale) settle() error {
	for began := time.Now(); time.Since(began) < scaleWithin; {
		before, err := sentBytes()
		if err != nil {
			return err
		}
		time.Sleep(calm)
		after, err := sentBytes()
		if err != nil || s.part.Kind == scaleMesh || (after-before)/calm.Seconds() < gossiping*float64(len(s.nodes)) {
			return err
		}
	}
	return fmt.Errorf("the nodes still gossip after %s", scaleWithin)
}

// sentBytes counts what this host has sent, with all headers.
func sentBytes() (sum float64, err error) {
	f, err := os.Open("/proc/self/net/dev")
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		name, counters, _ := strings.Cut(lines.Text(), ":")
		if fields := strings.Fields(counters); strings.TrimSpace(name) == "lo" || strings.TrimSpace(name) == "eth0" {
			var sent float64
			if _, err := fmt.Sscan(fields[8], &sent); err != nil {
				return 0, fmt.Errorf("/proc/self/net/dev: %q: %w", lines.Text(), err)
			}
			sum += sent
		}
	}
	return sum, nil
}

// Kill kills the victim with kill -9, and returns when.
func (s *Scale) Kill(_ nothing, at *time.Duration) (err error) {
	*at, err = monotonic()
	return errors.Join(err, s.victim.kill())
}

// Without waits until no node has a link with another one, and returns when that was so.
func (s *Scale) Without(gone string, at *time.Duration) error {
	return s.await(at, gone+" isn't linked", func(n scaleNode) bool {
		return !slices.ContainsFunc(n.Links(), func(l transport.Link) bool { return string(l.Node) == gone })
	})
}

// Cut has this host ignore everything from the other one, or ends that.
func (s *Scale) Cut(cut bool, _ *nothing) error {
	if !cut {
		return system(context.Background(), "nft", "delete table inet cut")
	}
	return system(context.Background(), "nft", `table inet cut { chain input { type filter hook input priority 0; iifname "eth0" drop; }; }`)
}

// Across counts the links with nodes of the other host.
func (s *Scale) Across(_ nothing, links *int) error { //nolint:unparam // package rpc wants an error
	for _, n := range s.nodes {
		for _, l := range n.Links() {
			if l.Node.Host() != s.part.IP {
				*links++
			}
		}
	}
	return nil
}
