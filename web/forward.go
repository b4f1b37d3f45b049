package web

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// A forwarded request is HTTP/1.1 on a stream of the mesh. The node that forwards it adds a last value to
// envelopeHeader, with whatever the hop would lose. On the other node, a private server takes that value off
// and restores the request. The program's own server never looks at the header, so a client gains nothing
// by sending it.

const (
	serviceName    = "$http"
	envelopeHeader = "Cluster-Forwarded"
)

// forward sends a request to another node, and answers it. After an error, it has done neither.
func (rt *router) forward(
	w http.ResponseWriter, r *http.Request, to transport.Member, via []string, deadline time.Time,
) (unsent error) {
	pool := rt.poolOf(to)
	defer pool.release()

	var valid bool    // the proxy and the pool have accepted the request
	var dialling bool // only a failed dial is worth another try
	ctx := httptrace.WithClientTrace(context.WithValue(r.Context(), dialDeadline{}, deadline), &httptrace.ClientTrace{
		GetConn: func(string) { valid, dialling = true, true }, // it is called again only if nothing was written
		GotConn: func(httptrace.GotConnInfo) { dialling = false },
	})
	body := &requestBody{from: r.Body}
	body.ended.Store(r.ContentLength == 0)
	out := r.WithContext(ctx)
	out.Body = body
	connection := w.Header()["Connection"] // "close" during a stop; the proxy clears it after a 100 Continue

	proxy := httputil.ReverseProxy{
		Transport: pool,
		ErrorLog:  rt.errorLog,
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL = &url.URL{Scheme: "http", Host: to.Instance, Path: "/"} // the client's is in the envelope
			seal(p.Out, r, append(slices.Clip(via), rt.sup.Members().Self().Instance))
			preventReplay(p.Out)
		},
		ModifyResponse: func(response *http.Response) error {
			setHeader(w.Header(), "Connection", connection)
			early := !body.ended.Load() && r.ProtoMajor == 1
			prepareResponse(w, response, early)
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			setHeader(w.Header(), "Connection", connection)
			malformed := !valid || body.failed.Load()
			switch {
			case malformed && r.Context().Err() == nil:
				http.Error(w, "this request can't be forwarded: "+err.Error(), http.StatusBadRequest)
			case dialling:
				unsent = err
			default:
				rt.fail(w, r, http.StatusBadGateway, err)
			}
		},
	}
	proxy.ServeHTTP(w, out)
	return unsent
}

// prepareResponse keeps this server from changing the owner's response, or from reading the rest of the request.
func prepareResponse(w http.ResponseWriter, response *http.Response, early bool) {
	if response.Header["Content-Type"] == nil {
		w.Header()["Content-Type"] = nil // or this server would guess one
	}
	if early {
		// The owner answers early. This server must leave the rest of the body to the pool, which
		// may still be reading it when the client's next request is due.
		_ = http.NewResponseController(w).EnableFullDuplex() // never fails with HTTP/1
		w.Header().Set("Connection", "close")
	}
}

// A requestBody stays open after a failed dial, for the next try. It also repeats io.EOF, because the server
// closes the original when the response begins, and the pool would take that error for a broken upload.
type requestBody struct {
	from   io.Reader
	ended  atomic.Bool
	failed atomic.Bool // by the client's fault, and not the owner's
}

func (b *requestBody) Read(p []byte) (int, error) {
	if b.ended.Load() {
		return 0, io.EOF
	}
	n, err := b.from.Read(p)
	b.ended.Store(err == io.EOF)
	timedOut := errors.Is(err, os.ErrDeadlineExceeded) // perhaps because the owner didn't read
	b.failed.Store(err != nil && err != io.EOF && !timedOut)
	return n, err
}

func (*requestBody) Close() error { return nil }

// preventReplay keeps a Transport from sending a request again when its connection breaks. It does that with
// requests that look idempotent and have no body, so they get an empty one.
func preventReplay(r *http.Request) {
	idempotent := slices.Contains([]string{"GET", "HEAD", "OPTIONS", "TRACE"}, r.Method) ||
		r.Header["Idempotency-Key"] != nil || r.Header["X-Idempotency-Key"] != nil
	if idempotent && r.Body == nil {
		r.Body = io.NopCloser(http.NoBody)
		r.TransferEncoding = []string{"identity"} // not chunked, so the handler sees no body
	}
}

// seal gives out everything of the client's request that a ReverseProxy drops or encodes again.
func seal(out, in *http.Request, via []string) {
	out.Trailer = in.Trailer
	for name, values := range in.Header {
		if name != "Connection" { // "close" would cost a new stream for each request
			out.Header[name] = values
		}
	}

	envelope := url.Values{
		"via": via, "remote": {in.RemoteAddr}, "host": {in.Host}, "uri": {in.RequestURI},
		"connection": in.Header["Connection"],
	}
	if in.TLS != nil {
		envelope.Set("tls", in.TLS.ServerName)
	}
	out.Header[envelopeHeader] = append(slices.Clip(in.Header[envelopeHeader]), envelope.Encode())
}

// unseal restores the client's request, and returns the instances that have forwarded it.
func unseal(r *http.Request) (via []string, ok bool) {
	values := r.Header[envelopeHeader]
	if len(values) == 0 {
		return nil, false
	}
	envelope, err := url.ParseQuery(values[len(values)-1])
	if err != nil {
		return nil, false
	}

	r.RemoteAddr, r.Host, r.RequestURI = envelope.Get("remote"), envelope.Get("host"), envelope.Get("uri")
	if r.URL, err = url.ParseRequestURI(r.RequestURI); err != nil {
		return nil, false
	}
	if envelope.Has("tls") {
		r.TLS = &tls.ConnectionState{HandshakeComplete: true, ServerName: envelope.Get("tls")}
	}
	setHeader(r.Header, "Connection", envelope["connection"])
	setHeader(r.Header, envelopeHeader, values[:len(values)-1])
	return envelope["via"], true
}

func setHeader(h http.Header, name string, values []string) {
	h[name] = values
	if len(values) == 0 {
		delete(h, name)
	}
}
