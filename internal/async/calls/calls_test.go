package calls_test

import (
	"errors"
	"runtime"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/async/calls"
)

func TestStartReportsTheOutcome(t *testing.T) {
	failed := errors.New("no")
	for name, tt := range map[string]struct {
		f    func() error
		want string
	}{
		"returns":            {func() error { return nil }, ""},
		"fails":              {func() error { return failed }, "no"},
		"panics":             {func() error { panic("oops") }, "f panicked: oops"},
		"ends its goroutine": {func() error { runtime.Goexit(); return nil }, "f ended its goroutine"},
	} {
		t.Run(name, func(t *testing.T) {
			var c calls.Calls
			ended := make(chan error, 1)
			c.Start("f", tt.f, func(err error) { ended <- err })
			c.Wait()
			got := ""
			if err := <-ended; err != nil {
				got = err.Error()
			}
			if !strings.HasPrefix(got, tt.want) || tt.want == "" && got != "" {
				t.Errorf("got %q, want %q", got, tt.want)
			}
			if stuck := c.Stuck(); stuck != "" {
				t.Errorf("stuck after the end: %s", stuck)
			}
		})
	}
}

func TestStuckNamesRunningCalls(t *testing.T) {
	var c calls.Calls
	end := c.Begin("Close")
	if got := c.Stuck(); !strings.HasPrefix(got, "Close has not returned for ") {
		t.Errorf("got %q", got)
	}
	end()
}
