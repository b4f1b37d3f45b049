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

func TestWaits(t *testing.T) {
	for _, tt := range []struct {
		dials, stalled int64
		want           time.Duration
	}{{1, 1, 0}, {Many, Many, gatherTime}, {Many + 1, 0, gatherTime + YieldTime}, {500, 499, gatherTime + stallTime}} {
		synctest.Test(t, func(t *testing.T) {
			d, began := New(nil), time.Now()
			for range tt.dials {
				d.Begin()
			}
			for range tt.stalled {
				go d.Turn(t.Context())
			}
			synctest.Wait()
			if d.Yield(t.Context(), func() bool { return false }, func() int { return 0 }); time.Since(began) != tt.want {
				t.Errorf("%+v: Yield takes %s", tt, time.Since(began))
			}
		})
	}
}
