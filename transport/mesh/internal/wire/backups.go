package wire

import (
	"encoding/binary"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// maxRestored limits the instances in a report about backups.
const maxRestored = 4096

// Backups tells an observer about a node's backups.
type Backups linkapi.Backups

// Encode returns the payload.
func (report Backups) Encode() []byte {
	restored := report.Restored[:min(len(report.Restored), maxRestored)]
	b := binary.BigEndian.AppendUint64(nil, report.Missing)
	b = binary.BigEndian.AppendUint16(b, uint16(len(restored)))
	for _, instance := range restored {
		b = appendString(b, instance)
	}
	return b
}

// DecodeBackups decodes a payload. It ignores fields that a later version appends.
func DecodeBackups(payload []byte) (report Backups, err error) {
	d := decoder{rest: payload}
	report.Missing = d.uint64()
	for n := d.count(maxRestored, "too many restored nodes"); n > 0 && d.err == nil; n-- {
		report.Restored = append(report.Restored, d.string())
	}
	return report, d.err
}
