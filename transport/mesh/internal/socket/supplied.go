package socket

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// A program may supply its own connections, whose errors can have any type. The mesh, crypto/tls and the users of
// streams all expect the errors of package net. This file translates the former into the latter.

// A SuppliedDialError is the cause in the [net.OpError] for a failed dial of a program's own dialer.
type SuppliedDialError struct {
	err     error
	timeout bool
}

func (e *SuppliedDialError) Error() string { return "Config.DialContext: " + e.err.Error() }
func (e *SuppliedDialError) Unwrap() error { return e.err }

// Timeout reports whether the dial has got no answer in time.
func (e *SuppliedDialError) Timeout() bool { return e.timeout }

// DialWith returns a function like [Dial] that calls a program's own dialer. That can't shorten packets.
func DialWith(
	dial func(ctx context.Context, network, addr string) (net.Conn, error),
) func(ctx context.Context, addr string, short bool) (net.Conn, error) {
	return func(ctx context.Context, addr string, _ bool) (net.Conn, error) {
		conn, err := dial(ctx, "tcp", addr)
		if err == nil && conn == nil {
			err = errors.New("it has returned neither a connection nor an error")
		}
		if err != nil {
			return nil, dialError(ctx, addr, err)
		}
		return conn, nil
	}
}

// dialError returns err in the form that a [net.Dialer] uses, by which the mesh tells a failed dial from a failed
// handshake, and silence from a refusal.
func dialError(ctx context.Context, addr string, err error) error {
	// Ask the clock and not ctx, because the dialer's own timer may fire first.
	deadline, limited := ctx.Deadline()
	outOfTime := limited && !time.Now().Before(deadline)
	timeout := outOfTime || isTimeout(err)

	// An error that names another address is about a proxy.
	to := ParseAddrPort(addr)
	op, ok := err.(*net.OpError) //nolint:errorlint // a wrapped error may be about a proxy, too
	if ok && op.Op == "dial" && AddrPort(op.Addr) == to && op.Timeout() == timeout {
		return err
	}
	return &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: &SuppliedDialError{err, timeout}}
}

// connError returns the error of a read or write in the form that a [net.TCPConn] uses.
func connError(op string, err error) error {
	if err == nil {
		return nil
	}

	// The kernel's ETIMEDOUT is a timeout too, but it means that the connection is dead.
	pastDeadline := isTimeout(err) && !errors.Is(err, syscall.ETIMEDOUT)
	known, ok := err.(*net.OpError) //nolint:errorlint // crypto/tls doesn't unwrap errors either
	switch {
	case ok && (!pastDeadline || errors.Is(known.Err, os.ErrDeadlineExceeded)):
		return err
	case pastDeadline: // gVisor's netstack, for example, has an error of its own for that
		err = os.ErrDeadlineExceeded
	case op == "read" && errors.Is(err, io.EOF):
		return io.EOF
	}
	return &net.OpError{Op: op, Net: "tcp", Err: err}
}

func isTimeout(err error) bool {
	var cause interface{ Timeout() bool }
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.As(err, &cause) && cause.Timeout()
}
