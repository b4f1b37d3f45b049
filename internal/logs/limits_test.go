package logs

import (
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		l := WithLimits(slog.New(slog.NewTextHandler(&out, nil)))
		for range 2 {
			for i := range 1000 {
				l.Limited(slog.LevelWarn, "flood", strconv.Itoa(i))
				l.Once("once", "")
			}

			l.Limited(slog.LevelWarn, "rare", "")
			l.Limited(slog.LevelWarn, "rare", "")
			time.Sleep(interval)
		}
		for text, want := range map[string]int{"flood": 2 * maxKeys, "once": 1, "rare\n": 1, "rare repeated=1": 1} {
			if got := strings.Count(out.String(), text); got != want {
				t.Errorf("%q was logged %d times, want %d", text, got, want)
			}
		}
	})
}
