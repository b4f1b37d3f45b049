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
	scaleAlone      = "memberlist-alone" // without supervisors
)

// scaleWithin is how long anything may take.
const scaleWithin = 3 * time.Minute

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
	}})
}

// Start starts a supervisor for each node.
func (s *Scale) Start(_ nothing, _ *nothing) error {
	topology := cluster.Topology{Name: "all", Strategy: static.Strategy{Hosts: s.part.Seeds}}
	for _, n := range s.nodes {
		if s.part.Kind == scaleAlone {
			if err := n.Connect(context.Background(), transport.Node(s.part.Seeds[0])); err != nil && !errors.Is(err, transport.ErrSelf) {
				return err
			}
			continue
		}
		_, err := cluster.Start(context.Background(), []cluster.Topology{topology},
			cluster.WithTransport(n), cluster.WithLogger(slog.New(slog.DiscardHandler)))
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
	err = until(ctx, what, func() bool {
		if !met(s.nodes[last]) {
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

// An Upkeep is what the nodes of a host cost while nothing happens.
type Upkeep struct {
	Memory float64 // bytes
	CPU    float64 // seconds per second
	Sent   float64 // bytes per second
}

// Rest measures that for some time.
func (s *Scale) Rest(d time.Duration, u *Upkeep) error {
	time.Sleep(calm)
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

// Most returns the most links that a node has.
func (s *Scale) Most(_ nothing, links *int) error { //nolint:unparam // package rpc wants an error
	for _, n := range s.nodes {
		*links = max(*links, len(n.Links()))
	}
	return nil
}
