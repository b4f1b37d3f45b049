package supervise

import (
	"testing"
	"time"
)

// Package internal/test/rules tests the rest of this package. There, a step takes no time.
func TestBatchTime(t *testing.T) {
	for _, tt := range []struct {
		step  time.Duration
		links int
		want  time.Duration
	}{
		{time.Microsecond, 2, 5 * time.Microsecond},
		{time.Microsecond, 20, 12 * time.Microsecond},
		{time.Microsecond, 40, 100 * time.Microsecond},
		{time.Second, 500, 400 * time.Millisecond},
		{time.Second, 1 << 21, 400 * time.Millisecond}, // the cube would overflow
	} {
		if got := batchTime(tt.step, tt.links); got != tt.want {
			t.Errorf("batchTime(%s, %d) = %s, want %s", tt.step, tt.links, got, tt.want)
		}
	}
}
