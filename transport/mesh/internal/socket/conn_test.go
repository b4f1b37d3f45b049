package socket

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestContextEndsOnlyTheHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		a, b := net.Pipe()
		attached, detached := NewConn(ctx, a), NewConn(ctx, b)
		detached.EOFIsError = detached.Detach() == nil
		if _, err := attached.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) || attached.Detach() == nil {
			t.Errorf("after the context ended: Read returned %v, want a timeout and Detach to fail", err)
		}

		time.AfterFunc(time.Second, attached.Reset)
		if _, err := detached.Read(make([]byte, 1)); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("after Detach: got %v, want io.ErrUnexpectedEOF", err)
		}
	})
}
