package mux

import "net"

// A listener starts a session on each connection of another listener, and accepts the substreams of them all.
type listener struct {
	net.Listener

	accepted chan *Substream
	closed   chan struct{} // closed when the inner listener has ended, so no more sessions start
}

// Listen starts a session on each connection of inner, and returns a listener for the substreams of them all.
func (m *Multiplexer) Listen(inner net.Listener) net.Listener {
	l := &listener{Listener: inner, accepted: make(chan *Substream), closed: make(chan struct{})}
	m.running.Go(func() {
		defer close(l.closed)
		for {
			conn, err := inner.Accept()
			if err != nil {
				return // a listener of the mesh fails only when it is closed
			}
			s := m.Start(conn, false)
			m.running.Go(func() { l.serve(s) })
		}
	})
	return l
}

func (l *listener) serve(s *Session) {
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

func (l *listener) Accept() (net.Conn, error) {
	select {
	case sub := <-l.accepted:
		return sub, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}
