// Package bare gives a mesh the least that a program's own network may offer. Its connections and listeners have only
// the methods of their interfaces, and their errors and addresses have types that package net doesn't know.
package bare

import (
	"context"
	"errors"
	"io"
	"net"
	"os"

	"github.com/libcluster-go/cluster/transport/mesh"
)

// Config returns c with a bare version of its network. If c has no network, that is this machine's.
func Config(c mesh.Config) mesh.Config {
	listen, dial := c.Listen, c.DialContext
	if listen == nil {
		listen, dial = new(net.ListenConfig).Listen, new(net.Dialer).DialContext
	}

	c.Listen = func(ctx context.Context, network, addr string) (net.Listener, error) {
		l, err := listen(ctx, network, addr)
		if err != nil {
			return nil, strip(err)
		}
		return listener{l}, nil
	}
	c.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return wrap(dial(ctx, network, addr))
	}
	return c
}

// An Addr is an address that is only a text.
type Addr string

// Network implements net.Addr.
func (Addr) Network() string  { return "bare" }
func (a Addr) String() string { return string(a) }

type deadlineError struct{}

func (deadlineError) Error() string { return "bare: too late" }
func (deadlineError) Timeout() bool { return true }

// strip keeps only the text of an error, except for the two errors that every connection must report.
func strip(err error) error {
	switch {
	case err == nil || errors.Is(err, io.EOF):
		return err
	case errors.Is(err, os.ErrDeadlineExceeded):
		return deadlineError{}
	default:
		return errors.New("bare: " + err.Error())
	}
}

type listener struct{ net.Listener }

func (l listener) Accept() (net.Conn, error) { return wrap(l.Listener.Accept()) }
func (l listener) Addr() net.Addr            { return Addr(l.Listener.Addr().String()) }

type conn struct{ net.Conn }

func wrap(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, strip(err)
	}
	return conn{c}, nil
}

func (c conn) LocalAddr() net.Addr  { return Addr(c.Conn.LocalAddr().String()) }
func (c conn) RemoteAddr() net.Addr { return Addr(c.Conn.RemoteAddr().String()) }

func (c conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	return n, strip(err)
}

func (c conn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	return n, strip(err)
}
