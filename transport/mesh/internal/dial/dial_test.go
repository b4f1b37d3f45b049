package dial

import (
	"cmp"
	"encoding/json"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestVectorsOfWhoDials(t *testing.T) {
	var all struct {
		Pairs []struct {
			Self, Other string
			First       bool
		} `json:"dials_first"`
	}
	b, err := os.ReadFile("../../testdata/vectors.json")
	if err = cmp.Or(err, json.Unmarshal(b, &all)); err != nil || len(all.Pairs) == 0 {
		t.Fatal("no vectors:", err)
	}
	for _, p := range all.Pairs {
		if First(p.Self, p.Other) != p.First || First(p.Other, p.Self) == p.First {
			t.Errorf("wrong for %+v", p)
		}
	}
}

// TestWaits begins a dial while others hang.
func TestWaits(t *testing.T) {
	for _, tt := range []struct {
		hanging     int
		first       bool
		least, most time.Duration
	}{
		{0, false, 0, 0}, {Many - 1, false, 0, gatherTime}, {Many, true, 0, 25 * time.Millisecond}, {Many, false, YieldTime, YieldTime + 25*time.Millisecond}, {500, true, 0, 250 * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			d, began := New(nil), time.Now()
			for range tt.hanging {
				go d.Wait(t.Context(), true)
			}
			synctest.Wait()
			if d.Wait(t.Context(), tt.first); time.Since(began) < tt.least || time.Since(began) > tt.most {
				t.Errorf("%+v: it waits for %s", tt, time.Since(began))
			}
			time.Sleep(time.Minute)
		})
	}
}
