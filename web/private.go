package web

import (
	"cmp"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
)

// A privateServer serves forwarded requests. The program's server won't do: its hooks expect TCP, its
// IdleTimeout would close streams on which a request is on its way, and a second listener can switch off its
// HTTP/2.
type privateServer struct {
	http.Server

	streams sync.Map // the open ones, as keys
}

func newPrivateServer(like *http.Server, handle func(http.ResponseWriter, *http.Request, []string)) *privateServer {
	s := &privateServer{Server: http.Server{
		BaseContext:    like.BaseContext,
		ErrorLog:       like.ErrorLog,
		WriteTimeout:   like.WriteTimeout,
		MaxHeaderBytes: 4*cmp.Or(like.MaxHeaderBytes, http.DefaultMaxHeaderBytes) + 4096, // with the envelope
	}}

	s.ConnState = func(conn net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			s.streams.Store(conn, nil)
		case http.StateClosed, http.StateHijacked:
			s.streams.Delete(conn)
		default:
		}
	}
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		via, ok := unseal(r)
		if !ok {
			http.Error(w, "the header "+envelopeHeader+" is missing or broken", http.StatusBadRequest)
			return
		}

		// The field ReadTimeout would count from the dial, and a stream may wait long for its first request.
		if like.ReadTimeout > 0 && r.ContentLength != 0 {
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(like.ReadTimeout))
		}
		handle(w, r, via)
	})
	return s
}

// inUse reports whether a peer still has a stream, on which a request may be on its way.
func (s *privateServer) inUse(members cluster.Members) bool {
	linked := map[string]bool{}
	for _, m := range members.Filter(func(m transport.Member) bool { return m.Linked }).All() {
		linked[string(m.Node)] = true
	}
	for conn := range s.streams.Range {
		if linked[conn.(net.Conn).RemoteAddr().String()] {
			return true
		}
	}
	return false
}
