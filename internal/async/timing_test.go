package async

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, d := range []time.Duration{-time.Second, 0, time.Second} {
			began := time.Now()
			_, fromTimer := <-Due(d)
			if took := time.Since(began); took != max(d, 0) || fromTimer != (d > 0) {
				t.Errorf("Due(%s) took %s; used a timer: %t", d, took, fromTimer)
			}
		}
	})
}
