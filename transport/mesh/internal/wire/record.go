package wire

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/libcluster-go/cluster/transport"
)

// Limits of a Record. They make sure that it fits into a Hello.
const (
	MaxClaims   = 1024
	MaxIdentity = 512 // bytes
)

// A Record is the part of a node's Hello that can change while the node runs. A change makes a
// new Record with a higher revision.
type Record struct {
	Meta map[string]string
	// Revision is zero until the first change. The announcement is empty then, which
	// means joining.
	Revision uint64
	transport.Announcement
}

// states returns the states by their numbers.
func states() []transport.State {
	return []transport.State{transport.NotReady, transport.Ready, transport.Stopping}
}

// ValidState reports whether a state can be encoded.
func ValidState(s transport.State) bool { return slices.Contains(states(), s) }

// CurrentState returns State, or Joining if the node has announced none.
func (r *Record) CurrentState() transport.State { return cmp.Or(r.State, transport.NotReady) }

// Encode returns the payload of a meta frame.
func (r *Record) Encode() []byte {
	b := binary.BigEndian.AppendUint16(nil, uint16(len(r.Meta)))
	for _, k := range slices.Sorted(maps.Keys(r.Meta)) {
		b = appendString(appendString(b, k), r.Meta[k])
	}
	if r.Revision == 0 {
		return b
	}

	b = binary.BigEndian.AppendUint64(b, r.Revision)
	b = append(b, byte(slices.Index(states(), r.CurrentState())))
	b = appendString(b, r.Identity)
	b = binary.BigEndian.AppendUint16(b, uint16(len(r.Claims)))
	for _, c := range r.Claims {
		b = binary.BigEndian.AppendUint64(b, uint64(c))
	}
	return b
}

// DecodeRecord decodes a payload. It ignores fields that a later version appends.
func DecodeRecord(payload []byte) (*Record, error) {
	d := decoder{rest: payload}
	r := &Record{Meta: map[string]string{}}
	for n := d.uint16(); n > 0 && d.err == nil; n-- {
		d.check(n <= MaxMeta/4, "too many metadata pairs")
		key := d.string()
		r.Meta[key] = d.string()
	}
	if len(d.rest) == 0 {
		return r, d.err
	}

	r.Revision = d.uint64()
	d.check(r.Revision > 0, "an announcement without a revision")

	// An unknown state counts as joining, so the node gets no work.
	r.State = transport.NotReady
	if number := int(d.bytes(1)[0]); number < len(states()) {
		r.State = states()[number]
	}

	r.Identity = d.string()
	d.check(len(r.Identity) <= MaxIdentity, "an identity that is too long")
	for n := d.uint16(); n > 0 && d.err == nil; n-- {
		d.check(n <= MaxClaims, "too many claims")
		r.Claims = append(r.Claims, transport.Claim(d.uint64()))
	}
	return r, d.err
}

// A Relay passes on the record of a node that the receiver isn't linked with.
type Relay struct {
	Instance Instance
	Record   *Record
}

// Encode returns the payload.
func (r Relay) Encode() []byte { return append(r.Instance[:], r.Record.Encode()...) }

// DecodeRelay is the inverse of Encode.
func DecodeRelay(payload []byte) (Relay, error) {
	d := decoder{rest: payload}
	id := d.instance()
	if d.err != nil {
		return Relay{}, d.err
	}

	record, err := DecodeRecord(d.rest)
	return Relay{id, record}, err
}
