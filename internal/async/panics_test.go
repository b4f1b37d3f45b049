package async_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestPanicLogTellsPanicsApartByTheirLine(t *testing.T) {
	var (
		missing *int
		index   int
	)
	increment := func() error { *missing++; return nil }
	decrement := func() error { *missing--; return nil }
	outOfRange := func() error { index++; return []error{}[index] }
	rethrown := func(f func() error) func() error {
		return func() error {
			defer func() { panic(recover()) }()
			return f()
		}
	}

	for name, tt := range map[string]struct {
		calls []func() error
		want  int
	}{
		"one text from two lines":    {[]func() error{increment, decrement}, 2},
		"two texts from one line":    {[]func() error{outOfRange, outOfRange}, 1},
		"two lines behind a recover": {[]func() error{rethrown(increment), rethrown(decrement)}, 2},
		"one line on two paths":      {[]func() error{increment, rethrown(increment)}, 1},
	} {
		var log testutil.Buffer
		var panics async.PanicLog
		for _, f := range tt.calls {
			panics.Log(slog.New(slog.NewTextHandler(&log, nil)), new(async.Group).Do("Connect", f))
		}
		if got := strings.Count(log.String(), "stack="); got != tt.want {
			t.Errorf("%s: the log has %d stacks; want %d", name, got, tt.want)
		}
	}
}

func TestPanicWithATextHidesItsPassword(t *testing.T) {
	err := new(async.Group).Do("Connect", func() error { panic("can't open postgres://me:hidden@db/web") })
	testutil.WantErrorText(t, err, "Connect … postgres://db/web")
}
