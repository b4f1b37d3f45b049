package web

import (
	"context"
	"net/http"
	"slices"
	"sync"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
)

// Moved tells a long request, such as a WebSocket or an event stream, when to end. Its client should then
// connect again after a pause. The channel is closed when
//
//   - this node drains,
//   - a node that has forwarded the request drains,
//   - or the request has the key of a [Route], and this node no longer owns that key.
//
// It is also closed when the request's context ends. Outside of [Serve], that is all it reports.
func Moved(r *http.Request) <-chan struct{} {
	if moved, ok := r.Context().Value(movedKey{}).(func() <-chan struct{}); ok {
		return moved()
	}
	return r.Context().Done()
}

type movedKey struct{}

// withMoved prepares a request for Moved. Only a request that calls Moved gets a goroutine.
func withMoved(r *http.Request, s *service, k key, via []string) *http.Request {
	moved := sync.OnceValue(func() <-chan struct{} {
		ctx, cancel := context.WithCancel(r.Context())
		forget := context.AfterFunc(s.stopping, cancel) // a node with a pool may not be among its own members
		go func() {
			defer forget()
			defer cancel()
			for members := range s.sup.WatchMembers(ctx) {
				if hasMoved(members, k, via) {
					return
				}
			}
		}()
		return ctx.Done()
	})
	return r.WithContext(context.WithValue(r.Context(), movedKey{}, moved))
}

func hasMoved(members cluster.Members, k key, via []string) bool {
	if k.name != "" {
		if owner, err := k.owner(members); err != nil || !owner.Self {
			return true
		}
	}
	return slices.ContainsFunc(members.All(), func(m transport.Member) bool {
		onTheWay := m.Self || slices.Contains(via, m.Instance)
		return onTheWay && m.State == transport.Stopping
	})
}
