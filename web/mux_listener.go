package web

import "net"

// A muxListener starts a session on each connection of another listener, and accepts the substreams of them all.
type muxListener struct {
	net.Listener

	accepted chan *substream
	closed   chan struct{} // closed after the last session has started
}

func (m *multiplexer) listen(inner net.Listener) net.Listener {
	l := &muxListener{Listener: inner, accepted: make(chan *substream), closed: make(chan struct{})}
	m.running.Go(func() {
		defer close(l.closed)
		for {
			conn, err := inner.Accept()
			if err != nil {
				return // a listener of the mesh fails only when it is closed
			}
			s := m.start(conn, false)
			m.running.Go(func() { l.serve(s) })
		}
	})
	return l
}

func (l *muxListener) serve(s *session) {
	for {
		sub, err := s.accept()
		if err != nil {
			return
		}
		select {
		case l.accepted <- sub:
		case <-l.closed:
			_ = sub.Close()
		}
	}
}

func (l *muxListener) Accept() (net.Conn, error) {
	select {
	case sub := <-l.accepted:
		return sub, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}
