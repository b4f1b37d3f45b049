package async_test

import (
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestStartReportsTheOutcome(t *testing.T) {
	failed := errors.New("no")
	panicked := func(err error) bool {
		p, ok := errors.AsType[*async.PanicError](err)
		return ok && p.Value == "oops" && len(p.Stack) > 0 && testutil.Has(p.Error(), "Connect … oops")
	}
	exited := func(err error) bool { return err != nil && testutil.Has(err.Error(), "Connect … runtime.Goexit") }

	for name, tt := range map[string]struct {
		f    func() error
		want func(error) bool
	}{
		"returns":            {func() error { return nil }, func(err error) bool { return err == nil }},
		"fails":              {func() error { return failed }, func(err error) bool { return errors.Is(err, failed) }},
		"panics":             {func() error { panic("oops") }, panicked},
		"ends its goroutine": {func() error { runtime.Goexit(); return nil }, exited},
	} {
		t.Run(name, func(t *testing.T) {
			var c async.Group
			ended := make(chan error, 1)
			c.Start("Connect", tt.f, func(err error) { ended <- err })
			c.Wait(time.Minute)
			if err := <-ended; !tt.want(err) {
				t.Errorf("got %#v", err)
			}
			if stuck := c.Stuck(); stuck != "" {
				t.Errorf("stuck after the end: %s", stuck)
			}
		})
	}
}

func TestStuckNamesRunningCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c async.Group
		c.Add("Close", 1)
		time.Sleep(3 * time.Second)
		if got := c.Stuck(); !testutil.Has(got, "Close … 3s") {
			t.Errorf("got %q; want the call and its duration", got)
		}
	})
}

// An HTTP handler may still log while its supervisor stops. The race detector forbids that with a sync.WaitGroup.
func TestGoWhileWaitReturns(t *testing.T) {
	synctest.Test(t, func(*testing.T) {
		var c async.Group
		c.Go(func() { time.Sleep(time.Second) })
		go c.Wait(time.Minute)
		time.Sleep(2 * time.Second)
		c.Go(func() {})
		c.Wait(time.Minute)
	})
}
