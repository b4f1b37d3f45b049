package keyed

import (
	"bytes"
	"encoding/hex"
	"testing"

	"github.com/libcluster-go/cluster/transport"
)

func TestWireFormat(t *testing.T) {
	q := message{Op: 1, View: 2, Time: 3, CopyID: 4, Changes: 5, Uses: 6, From: "a", To: "b", Rank: "c", Key: "d", Data: "e"}
	const want = "0000000000000001" + "0000000000000002" + "0000000000000003" + "0000000000000004" + "0000000000000005" +
		"0000000000000006" + "0000000161" + "0000000162" + "0000000163" + "0000000164" + "0000000165"
	b := encodeMessage(q)
	if hex.EncodeToString(b) != want {
		t.Errorf("got %x, want %s", b, want)
	}

	if got, err := decodeMessage(append(b, "a later field"...)); got != q || err != nil {
		t.Errorf("got %+v and %v", got, err)
	}
	for n := range b {
		if _, err := decodeMessage(b[:n]); err == nil {
			t.Errorf("the first %d bytes were accepted", n)
		}
	}
}

// FuzzRequest decodes a request, and gives it to a table with a copy. Only a "drop" that names the copy may remove it.
func FuzzRequest(f *testing.F) {
	for op := range uint64(opTake + 2) {
		f.Add(encodeMessage(message{Op: op, From: "peer", Key: "key", CopyID: op % 2, Data: "123456789"}))
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		q, err := decodeMessage(b)
		if err != nil {
			return
		}
		if !bytes.HasPrefix(b, encodeMessage(q)) {
			t.Errorf("%x was decoded as %+v", b, q)
		}

		table := newTable(false)
		table.setMembers([]transport.Member{{Instance: "self", Self: true}, {Instance: "peer"}}, nil)
		table.entries["key"] = &entry{copy: "7", copyID: 1}
		q.View = table.view
		table.answer(q)
		table.setList(table.peers["peer"], q)

		dropped := q.Op == opDrop && q.From == "peer" && q.Key == "key" && q.CopyID == 1
		if table.holds("key") == dropped || len(table.entries) > 1 {
			t.Errorf("%+v has left %v", q, table.entries)
		}
	})
}
