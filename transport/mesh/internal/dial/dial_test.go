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
	}{{Many, Many, 0}, {Many + 1, 0, YieldTime}, {500, 499, stallTime}} {
		synctest.Test(t, func(t *testing.T) {
			d, began := New(nil), time.Now()
			d.Dials.Store(tt.dials)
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
