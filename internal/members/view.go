package members

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/libcluster-go/cluster/internal/owner"
	"github.com/libcluster-go/cluster/transport"
)

// ErrNoOwner means that a key has no owner because no member is ready.
var ErrNoOwner = errors.New("cluster: the key has no owner, because no member is ready")

var errNoSelf = fmt.Errorf("cluster: keys have no owners, because the transport doesn't know this node's name; "+
	"use package transport/funcs and set Config.Self: %w", errors.ErrUnsupported)

var errCarrierReplaced = fmt.Errorf("cluster: keys have no owners, because Apply has replaced the transport that carries "+
	"the members; keep a topology on the transport that Start got, or start a new supervisor: %w", errors.ErrUnsupported)

// A View is the members at one moment. It is never changed.
type View struct {
	// All are the members, sorted by node and instance.
	All []transport.Member

	linked int                // how many members are linked, including this node
	ready  []transport.Member // sorted by identity
	table  owner.Table        // of ready
	err    error              // why keys have no owners; nil if they do
}

// NewView returns a view of the members, and takes ownership of the slice.
func NewView(all []transport.Member) *View {
	slices.SortFunc(all, func(a, b transport.Member) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Instance, b.Instance))
	})
	all = withoutReplaced(all)
	completeIdentities(all)
	return index(all)
}

// withoutReplaced removes the old instances of restarted nodes, which a peer may list a little
// longer.
func withoutReplaced(all []transport.Member) []transport.Member {
	linked := map[string]bool{}
	for _, m := range all {
		if m.Linked {
			linked[m.Node.Addr()] = true
		}
	}
	return slices.DeleteFunc(all, func(m transport.Member) bool { return !m.Linked && linked[m.Node.Addr()] })
}

// completeIdentities gives each ready member a unique identity. Members have none if their
// transport carries none. They have the same one if they share a name and became ready without
// seeing each other.
func completeIdentities(all []transport.Member) {
	users := map[string]int{}
	for i, m := range all {
		if m.State == transport.Ready {
			all[i].Identity = cmp.Or(m.Identity, m.Node.Name(), m.Node.Addr())
			users[all[i].Identity]++
		}
	}

	for i, m := range all {
		if m.State == transport.Ready && users[m.Identity] > 1 {
			all[i].Identity = m.Node.Addr()
		}
	}
}

// index returns the view of members that are sorted and have identities.
func index(all []transport.Member) *View {
	v := &View{All: all}
	for _, m := range all {
		if m.Node == "" { // the other nodes know its name, and would compute other owners
			return &View{All: all, err: errNoSelf}
		}
		if m.Linked {
			v.linked++
		}
		if m.State == transport.Ready {
			v.ready = append(v.ready, m)
		}
	}
	if len(v.ready) == 0 {
		v.err = ErrNoOwner
	}

	slices.SortStableFunc(v.ready, func(a, b transport.Member) int { return cmp.Compare(a.Identity, b.Identity) })
	identities := make([]string, len(v.ready))
	for i, m := range v.ready {
		identities[i] = m.Identity
	}
	v.table = owner.New(identities)
	return v
}

// Filter returns the view of the members for which keep returns true.
func (v *View) Filter(keep func(transport.Member) bool) *View {
	kept := index(slices.DeleteFunc(slices.Clone(v.All), func(m transport.Member) bool { return !keep(m) }))
	if errors.Is(v.err, errCarrierReplaced) {
		kept.err = v.err
	}
	return kept
}

// HasPeer reports whether this node is linked with another member.
func (v *View) HasPeer() bool {
	return slices.ContainsFunc(v.All, func(m transport.Member) bool { return m.Linked && !m.Self })
}

// Self returns this node, or the zero Member if it isn't in the view.
func (v *View) Self() transport.Member {
	for _, m := range v.All {
		if m.Self {
			return m
		}
	}
	return transport.Member{}
}

// Owner returns the ready member that owns a key. The result points into the view.
func (v *View) Owner(key string) (*transport.Member, error) {
	if v.err != nil {
		return nil, v.err
	}
	return &v.ready[v.table.First(key)], nil
}

// Owners returns up to n ready members, in the order in which they take a key over.
func (v *View) Owners(key string, n int) ([]transport.Member, error) {
	if n < 1 {
		return nil, fmt.Errorf("cluster: Owners(%q, %d): want at least 1 owner", key, n)
	}
	if v.err != nil {
		return nil, v.err
	}

	owners := make([]transport.Member, 0, min(n, len(v.ready)))
	v.table.Rank(key, n, func(i int) { owners = append(owners, v.ready[i]) })
	return owners, nil
}

func (v *View) equal(other *View) bool {
	return other != nil && errors.Is(v.err, other.err) && reflect.DeepEqual(v.All, other.All)
}

// chooseIdentity returns this node's name, or its address if it has no name or shares it. A
// member that is stopping doesn't count, so its replacement gets the same keys.
func (v *View) chooseIdentity() string {
	self := v.Self().Node
	shared := slices.ContainsFunc(v.All, func(m transport.Member) bool {
		return !m.Self && m.State != transport.Stopping && m.Node.Name() == self.Name()
	})
	if shared || self.Name() == "" {
		return self.Addr()
	}
	return self.Name()
}
