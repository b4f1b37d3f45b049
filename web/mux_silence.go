package web

import (
	"errors"
	"fmt"
	"time"
)

// A session's packets may be lost while the link works, as on one bad path of several. TCP would keep trying for a
// quarter of an hour. So both ends ping, and each ends a session on which nothing arrives. The keepalive of yamux
// won't do: it also ends a slow session whose ping waits behind data.

// pingsPerSilence is how often each end pings within the multiplexer's maxSilence.
const pingsPerSilence = 6

var errSilent = errors.New("nothing arrives on the stream to the other node")

// watch returns when the session has ended. It ends one that stays silent.
func (s *session) watch() {
	for s.conn.silence() < s.mux.maxSilence {
		select {
		case <-s.ended():
			return
		case <-time.After(s.mux.maxSilence - s.conn.silence()):
		}
	}
	s.mux.onSilence(s)
	_ = s.conn.Close()
}

// explain adds errSilent to a request's error, if the other end has missed two pings.
func (s *session) explain(err error) error {
	if err == nil || s.conn.silence() < s.mux.maxSilence/pingsPerSilence*2 {
		return err
	}
	return fmt.Errorf("%w: %w", errSilent, err)
}
