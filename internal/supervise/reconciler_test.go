package supervise

import (
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// The tests in internal/test/supervisor cover most of this package. There, a step takes no time.
func TestBatchTime(t *testing.T) {
	for _, tt := range []struct {
		step           time.Duration
		links, members int
		want           time.Duration
	}{
		{time.Second, 20, 21, 0},
		{time.Microsecond, 50, 51, 200 * time.Microsecond},
		{time.Second, 50, 51, 200 * time.Millisecond},
		{time.Second, 50, 0, 200 * time.Millisecond}, // the transport carries no announcements
		{time.Second, 1, 51, 200 * time.Millisecond}, // the cluster is still forming
		{time.Second, 500, 501, 400 * time.Millisecond},
	} {
		s := linkapi.Snapshot{Links: make([]linkapi.Link, tt.links), Records: make([]linkapi.Record, tt.members)}
		if got := batchDelay(tt.step, s); got != tt.want {
			t.Errorf("with %d links and %d members, the delay after a step of %s is %s, want %s",
				tt.links, tt.members, tt.step, got, tt.want)
		}
	}
}
