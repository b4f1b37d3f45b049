package sock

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

func TestTheContextEndsOnlyTheHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		a, b := net.Pipe()
		late, done := New(ctx, a), New(ctx, b)
		done.Strict = done.Detach() == nil
		if _, err := late.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) || late.Detach() == nil {
			t.Errorf("a late handshake goes on: %v", err)
		}

		time.AfterFunc(time.Second, late.Reset)
		if _, err := done.Read(make([]byte, 1)); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("after Detach: %v, want io.ErrUnexpectedEOF", err)
		}
	})
}
