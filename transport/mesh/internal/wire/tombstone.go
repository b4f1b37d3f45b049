package wire

import (
	"encoding/binary"
	"math"
	"math/bits"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

// Tombstone returns what to remember if the node with this record fails: whether it was leaving, and which singletons
// and keyed values it had. The caller sets Since.
func (r *Record) Tombstone(id Instance, n transport.Node) linkapi.Tombstone {
	t := linkapi.Tombstone{
		Node: n, Instance: id.String(), Revision: r.Revision, Leaving: linkapi.IsLeaving(r.State, r.Reason), Values: r.Values,
	}
	for _, o := range r.Offers {
		if o.Stage >= linkapi.Claiming {
			t.Singletons = t.Singletons.With(o.Name)
		}
	}
	return t
}

// A Tombstone tells a peer the last known state of a node that has lost a link, and so may have failed. Since isn't
// sent, and is zero after decoding.
type Tombstone struct {
	linkapi.Tombstone

	// ID is the binary form of Instance.
	ID Instance
	// Age is the time since the node was last known to be a member. With an age, clocks needn't agree.
	Age time.Duration
	// Confirmed means that the node ceased to be a member Age ago. Otherwise it may have stayed one through other
	// links.
	Confirmed bool
}

// Encode returns the payload.
func (t Tombstone) Encode() []byte {
	b := appendString(t.ID[:], string(t.Node))
	b = binary.BigEndian.AppendUint64(b, t.Revision)
	b = binary.BigEndian.AppendUint64(b, uint64(t.Age))
	for _, flag := range []bool{t.Confirmed, t.Replaced, t.Leaving} {
		b = appendBool(b, flag)
	}
	b = appendNameSet(appendValues(b, t.Values), t.Singletons)
	if t.End != linkapi.EndUnknown {
		b = append(b, byte(t.End))
	}
	return b
}

// DecodeTombstone decodes a payload. It ignores fields that a later version appends.
func DecodeTombstone(payload []byte) (t Tombstone, err error) {
	d := decoder{rest: payload}
	t.ID, t.Node, t.Revision = d.instance(), d.node(), d.uint64()
	t.Instance, t.Age = t.ID.String(), time.Duration(min(d.uint64(), math.MaxInt64))
	t.Confirmed, t.Replaced, t.Leaving = d.bool(), d.bool(), d.bool()
	t.Values, t.Singletons = d.values(), d.nameSet()
	if len(d.rest) > 0 {
		if end := linkapi.End(d.uint8()); end <= linkapi.EndReset {
			t.End = end
		}
	}
	return t, d.err
}

func appendValues(b []byte, v linkapi.Values) []byte {
	b = binary.BigEndian.AppendUint64(appendNameSet(b, v.Maps), v.Discarded)
	return appendNameSet(b, v.LossyMaps)
}

func (d *decoder) values() linkapi.Values {
	return linkapi.Values{Maps: d.nameSet(), Discarded: d.uint64(), LossyMaps: d.nameSet()}
}

// appendNameSet appends the numbers of the bits that are set. Most sets have few or none, and each tombstone crosses
// every link.
func appendNameSet(b []byte, s linkapi.NameSet) []byte {
	var numbers []byte
	for i, rest := range s {
		for ; rest != 0; rest &= rest - 1 { // clears the lowest bit
			numbers = append(numbers, byte(8*i+bits.TrailingZeros8(rest)))
		}
	}
	return appendString(b, string(numbers))
}

func (d *decoder) nameSet() (s linkapi.NameSet) {
	numbers := d.bytes(d.count(8*len(s), "a set of names that is too long"))
	for i, n := range numbers {
		d.check(i == 0 || n > numbers[i-1], "a set of names that isn't sorted and distinct")
		s[n/8] |= 1 << (n % 8)
	}
	return s
}
