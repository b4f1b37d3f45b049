package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// retryEvery is how soon a step is tried again that failed, as adding a server
// does while another is being added.
const retryEvery = time.Second

// discoveryTime is how long a new node looks for a cluster before it founds one.
const discoveryTime = 3 * time.Second

// Discovery only ever adds to Raft's voters. That a node is lost says nothing
// about whether it comes back, and a majority that forgets the lost ones, one
// after the other, is no majority any more: two halves of a cut network would
// each shrink to what they see and go on alone. Who is gone for good only a
// person knows, who tells it with the command remove.

// Each node tells the others in the mesh's metadata whether it has a Raft log. One that
// has can't join another cluster: the two logs contradict each other, and Raft would
// mix their data without noticing.
const (
	logKey     = "raft-log"
	logEmpty   = "empty"
	logStarted = "started"
)

// watchMembers founds the cluster or adds servers to it, whenever a node comes or
// this one becomes the leader, until ctx is done.
func (n *node) watchMembers(ctx context.Context) {
	events := n.mesh.Events(ctx)
	n.discover(ctx) // there may be a cluster to join
	retry := time.NewTicker(retryEvery)
	defer retry.Stop()
	var told string
	for {
		select {
		case _, open := <-events:
			if !open {
				return
			}
		case <-n.raft.LeaderCh():
		case <-retry.C:
		}
		err := errors.Join(n.unique(), n.shareLog())
		if n.raft.State() == raft.Leader {
			err = errors.Join(err, n.addPeers())
		} else if err == nil {
			err = n.found()
		}
		if err != nil && err.Error() != told {
			n.say("error: %v", err)
		}
		told = fmt.Sprint(err)
	}
}

// discover gives discovery a moment to link the nodes that are already there.
func (n *node) discover(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, discoveryTime)
	defer cancel()
	_ = n.sup.WaitConverged(ctx) // a node that is down doesn't matter here
}

// shareLog tells the other nodes whether this one has a log.
func (n *node) shareLog() error {
	state := logEmpty
	if n.raft.LastIndex() > 0 {
		state = logStarted
	}
	if state == n.shared {
		return nil
	}
	n.shared = state
	return n.mesh.SetMeta(map[string]string{logKey: state})
}

// unique fails if another node has this one's name. Raft takes the two for one
// server, so that a newcomer stays without a vote, or takes that of the other.
func (n *node) unique() error {
	self := n.mesh.Self()
	for _, p := range n.peers() {
		if p.Name() == self.Name() {
			return fmt.Errorf("%s and this node, %s, have one name; end one of them, and give it another -name and -dir", p, self)
		}
	}
	return nil
}

// found makes a new cluster if it is this node's turn and there is none yet.
func (n *node) found() error {
	servers := founders(n.mesh.Self(), n.peers(), n.expect)
	exists := slices.ContainsFunc(n.mesh.Peers(), func(p mesh.Peer) bool { return p.Meta[logKey] != logEmpty })
	if servers == nil || exists {
		return nil
	}
	err := n.raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error()
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) { // which a node has that is a member
		return fmt.Errorf("founding a cluster: %w", err)
	}
	n.expect = 0
	return nil
}

// founders are the servers that self makes a new cluster of; nil if it doesn't.
//
// One node does it, so that there is one cluster: of exactly as many as are
// expected, that with the first name. One too many, and nobody does: two nodes
// could see different ones, and found two clusters. The others have no state until
// the founder's leader gives it to them.
func founders(self cluster.Node, peers []cluster.Node, expect int) []raft.Server {
	all := append([]cluster.Node{self}, peers...)
	if expect == 0 || len(all) != expect {
		return nil
	}
	slices.SortFunc(all, func(a, b cluster.Node) int { return cmp.Compare(a.Name(), b.Name()) })
	if all[0] != self {
		return nil
	}
	servers := make([]raft.Server, 0, len(all))
	for _, node := range all {
		servers = append(servers, server(node))
	}
	return servers
}

// server is known by its name, which it keeps wherever it runs.
func server(node cluster.Node) raft.Server {
	return raft.Server{ID: raft.ServerID(node.Name()), Address: raft.ServerAddress(node)}
}

// addPeers makes each peer a voter that isn't one. Only the leader can. It adds nobody
// while it sees a member of another cluster, whose leader may want the same node.
func (n *node) addPeers() error {
	voters, err := n.voters()
	if err != nil {
		return err
	}
	var joining []cluster.Node
	for _, p := range n.mesh.Peers() {
		switch {
		case slices.Contains(voters, p.Node.Name()):
		case p.Meta[logKey] == logStarted:
			return fmt.Errorf("%s has a Raft log but is no member here: it belongs to another cluster, or was removed; end it, and start it with an empty -dir and another -name", p.Node)
		case p.Meta[logKey] == logEmpty:
			joining = append(joining, p.Node)
		}
	}
	for _, node := range joining {
		s := server(node)
		err := n.raft.AddVoter(s.ID, s.Address, 0, raftTimeout).Error()
		if err != nil && n.raft.State() == raft.Leader { // else it is the next leader's to do
			return fmt.Errorf("adding %s: %w", node, err)
		}
	}
	return nil
}

// remove takes a server from the voters, for good. It fails while that is linked,
// since it would be found and added again.
func (n *node) remove(name string) error {
	voters, err := n.voters()
	switch {
	case err != nil:
		return err
	case name == n.mesh.Self().Name() || slices.ContainsFunc(n.peers(), func(p cluster.Node) bool { return p.Name() == name }):
		return fmt.Errorf("%s is running: end it first", name)
	case !slices.Contains(voters, name):
		return fmt.Errorf("%s is no voter", name)
	}
	return n.raft.RemoveServer(raft.ServerID(name), 0, raftTimeout).Error()
}

// voters are the names of the servers that Raft counts.
func (n *node) voters() ([]string, error) {
	f := n.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, err
	}
	return names(f.Configuration()), nil
}

func names(c raft.Configuration) []string {
	var all []string
	for _, s := range c.Servers {
		all = append(all, string(s.ID))
	}
	slices.Sort(all)
	return all
}

// peers are the nodes that are linked now.
func (n *node) peers() []cluster.Node {
	var nodes []cluster.Node
	for _, p := range n.mesh.Peers() {
		nodes = append(nodes, p.Node)
	}
	return nodes
}
