package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/dns"
	"github.com/libcluster-go/cluster/strategy/gossip"
	"github.com/libcluster-go/cluster/strategy/local"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

const (
	// dialFor is how long a host may take to accept a connection.
	dialFor = 5 * time.Second
	// handshakeFor is less than the nodes wait, so that the error says that time ran out,
	// and not that the node hung up.
	handshakeFor = 4 * time.Second
	// convergeFor is how long the nodes may take to link with this process and to agree
	// on who is linked.
	convergeFor = 10 * time.Second

	fixReadiness = "if pods become ready once they are linked, they wait for each other forever: set publishNotReadyAddresses: true on the headless service"
)

var errLongPackets = errors.New("it times out with packets of full size, but works with short ones")

// A check is one step of the way from the source to the nodes.
type check struct {
	// Check is "source", "node" or "links" if all is right. A problem with a node is one
	// with its "name", "port", "handshake", "secret", "cluster name" or "address".
	Check string       `json:"check"`
	Node  cluster.Node `json:"node,omitempty"`
	Found string       `json:"found,omitempty"` // empty if there is a problem
	Error string       `json:"error,omitempty"`
	Fix   string       `json:"fix,omitempty"`
	Note  string       `json:"note,omitempty"` // what may be wrong although the check has passed
}

func problem(what string, err error, fix string) check {
	return check{Check: what, Error: err.Error(), Fix: fix}
}

func (c check) print(p printer) (ok bool) {
	p.print(c, func() {
		what := c.Check
		if c.Node != "" {
			what += " " + string(c.Node)
		}
		if c.Error == "" {
			fmt.Fprintf(p.out, "ok       %s: %s\n", what, c.Found)
		} else {
			fmt.Fprintf(p.out, "PROBLEM  %s: %s\n", what, c.Error)
		}
		if c.Note != "" {
			fmt.Fprintf(p.out, "note     %s\n", c.Note)
		}
		if c.Fix != "" {
			fmt.Fprintf(p.out, "fix      %s\n", c.Fix)
		}
	})
	return c.Error == ""
}

// doctor checks everything in order until there is a problem.
func doctor(ctx context.Context, s source, p printer) (ok bool) {
	answer := s.ask(ctx)
	if !checkSource(s, answer).print(p) {
		return false
	}
	listed := map[string]cluster.Node{} // by instance
	for _, n := range answer.Nodes {
		c, links := checkNode(ctx, n)
		c.Node = n
		if !c.print(p) {
			return false
		}
		for _, l := range links {
			listed[l.Instance] = l.Node
		}
	}
	return checkLinks(ctx, s, answer.Nodes[0], listed).print(p)
}

func checkSource(s source, a cluster.Answer) check {
	switch {
	case a.Err != nil:
		return problem("source", a.Err, "")
	case len(a.Nodes) == 0 && len(a.Keep) > 0:
		return problem("source", fmt.Errorf("it lists %s, but none is ready, and nodes that aren't ready aren't dialled", count(a.Keep)), fixReadiness)
	case len(a.Nodes) == 0:
		err := errors.Join(errors.New("it lists no nodes"), errors.Join(a.Skipped...))
		return problem("source", err, "start a node; if one is running, "+fixUnlisted(s))
	case len(a.Skipped) > 0:
		return check{Check: "source", Found: "it lists " + count(a.Nodes), Note: "skipped: " + errors.Join(a.Skipped...).Error()}
	default:
		return check{Check: "source", Found: "it lists " + count(a.Nodes)}
	}
}

// fixUnlisted says what to do if a source doesn't list a node that is running.
func fixUnlisted(s source) string {
	const spelling = "check the spelling of the names in the URL"
	switch s.strategy.(type) {
	case local.Strategy:
		return "it uses another registry directory: run all nodes as one user, and set Dir to a directory that they share; containers and systemd services with PrivateTmp each have their own /tmp"
	case gossip.Strategy:
		return "check that it has the same secret and cluster name, and that the network delivers multicast, which most clouds don't"
	case dns.Strategy:
		return spelling + ", and that this host's DNS servers know their zone"
	case dns.Kubernetes:
		return spelling + "; " + fixReadiness
	default:
		return spelling + ", and add the node to the source"
	}
}

// listen makes a node with the settings in the environment, but with a port of its own.
func listen() (*mesh.Mesh, error) {
	secrets, err := cluster.SecretsFromEnvironment()
	if err != nil {
		return nil, err
	}
	return mesh.Listen(mesh.Config{
		Secrets: secrets, Cluster: os.Getenv(cluster.EnvName), Bind: ":0", Name: "doctor",
		HandshakeTimeout: handshakeFor, Logger: slog.New(slog.DiscardHandler),
	})
}

// checkNode checks everything that this process needs to link with a node, and returns the
// links that the name has led to.
//
// Each check has its own mesh. Peers learn of each other through a common one, so it would
// merge nodes that are apart, even two clusters.
func checkNode(ctx context.Context, n cluster.Node) (check, []transport.Link) {
	m, err := listen()
	if err != nil {
		return problem("secret", err, ""), nil
	}
	defer m.Close()
	if err := dial(ctx, n); err != nil {
		return explainDial(err), nil
	}
	if err := m.Connect(ctx, n); err != nil {
		// After a handshake that timed out, the mesh uses short packets.
		if errors.Is(err, mesh.ErrHandshakeTime) && m.Connect(ctx, n) == nil {
			err = errLongPackets
		}
		return explainConnect(err, n), nil
	}
	links := slices.DeleteFunc(m.Links(), func(l transport.Link) bool { return !isAt(l, n) })
	m.Close() // before the node tells its peers about this one
	for _, l := range links {
		if l.Node.Addr() == n.Addr() {
			continue
		}
		if err := checkAddress(ctx, l); err != nil {
			return problem("address", fmt.Errorf("the node tells others that it is at %s: %w", l.Node.Addr(), err), fixAddress(n)), nil
		}
	}
	return check{Check: "node", Found: "it can be linked"}, links
}

// isAt reports whether a link leads to a node, by any of its names.
func isAt(l transport.Link, n cluster.Node) bool {
	return slices.ContainsFunc(append([]cluster.Node{l.Node}, l.Names...), func(name cluster.Node) bool { return name.Addr() == n.Addr() })
}

func dial(ctx context.Context, n cluster.Node) error {
	conn, err := (&net.Dialer{Timeout: dialFor}).DialContext(ctx, "tcp", n.Addr())
	if err != nil {
		return err
	}
	return conn.Close()
}

func explainDial(err error) check {
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return problem("name", err, mesh.Advice(err))
	}
	return problem("port", err, cmp.Or(mesh.Advice(err), "check the address, and this host's network and firewall"))
}

func explainConnect(err error, n cluster.Node) check {
	if e, ok := errors.AsType[*mesh.NodeError](err); ok {
		err = e.Err // the node is in the check
	}
	refusal, refused := errors.AsType[*mesh.RefusedError](err)
	switch {
	case errors.Is(err, mesh.ErrProof):
		return problem("secret", err, mesh.Advice(err))
	case refused && refusal.Code == mesh.CodeCluster:
		return problem("cluster name", err, fmt.Sprintf("%s (here, CLUSTER_NAME is %q)", mesh.Advice(err), os.Getenv(cluster.EnvName)))
	case refused && refusal.Code == mesh.CodeAddressConflict:
		return problem("address", err, fixAddress(n))
	case errors.Is(err, errLongPackets):
		return problem("handshake", err, "the network drops large packets, as some tunnels do: set the MTU of the network interfaces to a lower value, such as 1280")
	default:
		return problem("handshake", err, cmp.Or(mesh.Advice(err), "check that the program at that port is a node of this cluster, and read its log"))
	}
}

// checkAddress checks that a node is found at the address that it advertises.
func checkAddress(ctx context.Context, l transport.Link) error {
	m, err := listen()
	if err != nil {
		return err
	}
	defer m.Close()
	if err := m.Connect(ctx, l.Node); err != nil {
		return err
	}
	if !slices.ContainsFunc(m.Links(), func(found transport.Link) bool { return found.Instance == l.Instance }) {
		return errors.New("another node answers there")
	}
	return nil
}

func fixAddress(n cluster.Node) string {
	return fmt.Sprintf("set CLUSTER_ADVERTISE=%s on host %s, and give each of the others its own address", n.Host(), n.Host())
}
