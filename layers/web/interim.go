package web

import (
	"net/http"
	"sync"
	"time"
)

// continueTimeout is how long an upload with "Expect: 100-continue" waits for the owner to ask for it.
const continueTimeout = time.Second

// An interimWriter passes the owner's interim responses, such as 100 Continue, on to the client. Node.js 20 and aiohttp
// fail an upload if they get a second 100, or one that says "Connection: close".
//
// This node's server sends its own 100 when the body is first read, unless a 100 or a final status has been written.
// The upload is therefore held until the owner's 100 has been passed on, and a later 100 is dropped. Dropping every 100
// won't do, because a 200 that follows at once would keep the server from sending its own.
type interimWriter struct {
	http.ResponseWriter

	held    *sync.WaitGroup // the upload waits for this group
	timeout *time.Timer     // releases the upload; nil if the client expects no 100
}

// hold makes the upload wait until the client has got the owner's 100, or until that is overdue.
func (w *interimWriter) hold(upload *requestBody) {
	w.held = &upload.held
	w.held.Add(1)
	w.timeout = time.AfterFunc(continueTimeout, w.held.Done)
}

func (w *interimWriter) WriteHeader(code int) {
	if code < http.StatusOK {
		w.Header().Del("Connection") // the exchange restores it for the final response
	}
	if code == http.StatusContinue {
		if isHeld := w.timeout != nil && w.timeout.Stop(); !isHeld {
			return
		}
		defer w.held.Done()
	}
	w.ResponseWriter.WriteHeader(code)
}

func (w *interimWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
