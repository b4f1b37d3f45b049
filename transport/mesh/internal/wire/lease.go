package wire

import (
	"encoding/binary"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// appendLease appends a field of a record. It has a length, so that it can grow.
func appendLease(b []byte, l linkapi.LeaseState) []byte {
	if l == (linkapi.LeaseState{}) {
		return appendString(b, "")
	}
	field := appendBool(binary.BigEndian.AppendUint64(nil, l.Tag), l.Works)
	return appendString(b, string(appendString(field, Printable(l.Hint))))
}

// lease is the inverse of appendLease.
func (d *decoder) lease() linkapi.LeaseState {
	e := d.listEntry()
	if len(e.rest) == 0 {
		return linkapi.LeaseState{}
	}
	l := linkapi.LeaseState{Tag: e.uint64(), Works: e.bool(), Hint: Printable(e.string())}
	d.check(e.err == nil, "an invalid lease")
	return l
}
