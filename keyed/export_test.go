package keyed

import (
	"context"

	"github.com/libcluster-go/cluster/transport/mesh"
)

// PlantFault makes a map answer its peers wrongly.
func PlantFault[V any](m *Map[V], fault string) {
	m.sup.Mesh().Respond(m.subject, func(ctx context.Context, msg mesh.Message) ([]byte, error) {
		q, _ := decodeMessage(msg.Data)
		if fault == "copies aren't dropped" && q.Op == opDrop || fault == "wants are ignored" && q.Op == opWant {
			return encodeMessage(message{}), nil
		}

		reply, err := m.answer(ctx, q)
		if fault == "lists are empty" && q.Op == opList {
			reply.Data = ""
		}
		if err != nil && ctx.Err() != nil {
			err = errAgain
		}
		return encodeMessage(reply), err
	})
}
