package web

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"time"
)

// abortKey is the key of a function in a forwarded request's context, which closes the request's connection.
type abortKey struct{}

func withAbort(base context.Context, conn net.Conn) context.Context {
	return context.WithValue(base, abortKey{}, func() {
		if base.Err() == nil { // or else the program has cancelled all requests, which may still be answered
			_ = conn.Close()
		}
	})
}

// newPrivateServer returns the server for forwarded requests. The program's server won't do: its hooks expect TCP,
// its IdleTimeout would close connections on which a request is on its way, and a second listener can switch off
// its HTTP/2.
func newPrivateServer(like *http.Server, handle func(http.ResponseWriter, *http.Request, routing)) *http.Server {
	s := &http.Server{ //nolint:gosec // only members connect, and the first node has read the header in time
		BaseContext:  like.BaseContext,
		ConnContext:  withAbort,
		ErrorLog:     like.ErrorLog,
		WriteTimeout: like.WriteTimeout,
		Protocols:    new(http.Protocols),
		HTTP2:        &http.HTTP2Config{MaxReadFrameSize: http2Frame},

		// A server reads 4096 bytes more than its limit. The envelope may repeat a header twice, escaped.
		MaxHeaderBytes: 7 * (cmp.Or(max(like.MaxHeaderBytes, 0), http.DefaultMaxHeaderBytes) + 4096),
	}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	allowAllHeaderValues(s)

	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, sealed *http.Request) {
		r, to := unseal(sealed, like)
		if r == nil {
			w.Header().Set("Proxy-Status", proxyError+"http_request_error")
			http.Error(w, "the header "+envelopeHeader+" is missing or broken", http.StatusBadRequest)
			return
		}

		// The field ReadTimeout would count from the dial, and would also close idle connections.
		if like.ReadTimeout > 0 && r.ContentLength != 0 {
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(like.ReadTimeout))
		}

		// A failed response ends its connection, as it does with HTTP/1. The node that forwards notices that even while
		// it waits for a stalled client. (The context of a HEAD request also ends after a complete response.)
		failed := true
		defer func() {
			if failed && r.ProtoMajor == 2 && r.Method != http.MethodHead {
				r.Context().Value(abortKey{}).(func())()
			}
		}()
		handle(w, r, to)
		failed = r.Context().Err() != nil
	})
	return s
}
