package linkstate

import (
	"fmt"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

func TestPromisesAreLimited(t *testing.T) {
	w := newWorld(t, 2)
	w.toggle(0, 1)
	db, id := w.databases[0], w.hellos[1].Instance
	for round := range uint64(100) {
		r := wire.Record{Revision: round + 2, State: transport.Ready}
		for i := range wire.MaxOffers {
			name := fmt.Sprintf("%d-%04d", round, i)
			r.Offers = append(r.Offers, contract.Offer{Name: name, Stage: contract.Claiming, MinMembers: 2})
		}
		if err := db.Handle(id, wire.TypeRecord, r.Encode()); err != nil {
			t.Fatal(err)
		}
		db.Promise(id, time.Now().Add(time.Hour))
	}
	if len(db.promises) > maxPromises {
		t.Errorf("a peer has obtained %d promises, want at most %d", len(db.promises), maxPromises)
	}

	db.ExpirePromises()
	if len(db.promises) != wire.MaxOffers {
		t.Errorf("%d promises remain, want the %d of the last record", len(db.promises), wire.MaxOffers)
	}
}
