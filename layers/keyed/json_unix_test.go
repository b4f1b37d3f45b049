//go:build unix

package keyed_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func seatMap[Seat any](seat func(id int) Seat) map[string]Seat {
	seats := map[string]Seat{}
	for i, s := range seatList(seat) {
		seats[fmt.Sprint(i)] = s
	}
	return seats
}

func freeSeat(id int) newSeat { return newSeat{id, "free", "", id % 5, 40} }

// changer returns a function that changes a key's value.
func changer[V any](b *testing.B, m *keyed.Map[V], key string, change func(*V)) func() {
	b.Helper()
	return func() { testutil.Must(b, m.Do(b.Context(), key, func(v *V) error { change(v); return nil })) }
}

// BenchmarkOldRelease compares a change on a release that lacks a field with one on the release that has it.
func BenchmarkOldRelease(b *testing.B) {
	b.Run("map", func(b *testing.B) {
		compareReleases(b, func() map[string]newSeat { return seatMap(freeSeat) },
			func(v *map[string]oldSeat) { (*v)["7"] = oldSeat{8, "held", "ada", (*v)["7"].Price + 1} },
			func(v *map[string]newSeat) { (*v)["7"] = newSeat{8, "held", "ada", 3, (*v)["7"].Price + 1} })
	})
	b.Run("new key", func(b *testing.B) {
		compareReleases(b, func() map[string]newSeat { return seatMap(freeSeat) },
			func(v *map[string]oldSeat) { (*v)[fmt.Sprint(len(*v))] = oldSeat{} },
			func(v *map[string]newSeat) { (*v)[fmt.Sprint(len(*v))] = newSeat{} })
	})
	b.Run("list", func(b *testing.B) {
		compareReleases(b, func() []newSeat { return seatList(freeSeat) },
			func(v *[]oldSeat) { (*v)[7].Price++ }, func(v *[]newSeat) { (*v)[7].Price++ })
	})
	b.Run("two edits", func(b *testing.B) {
		compareReleases(b, func() []newSeat { return seatList(freeSeat) },
			func(v *[]oldSeat) { (*v)[7].Price++; (*v)[900].Price++ }, func(v *[]newSeat) { (*v)[7].Price++; (*v)[900].Price++ })
	})
	b.Run("shift", func(b *testing.B) {
		compareReleases(b, func() []newSeat { return seatList(freeSeat) },
			func(v *[]oldSeat) { *v = append((*v)[1:], (*v)[0]) }, func(v *[]newSeat) { *v = append((*v)[1:], (*v)[0]) })
	})
}

func compareReleases[Old, New any](b *testing.B, value func() New, changeOld func(*Old), changeNew func(*New)) {
	b.Helper()
	_, older, newer := startWithTwoTypes[Old, New](b, mesh.Config{})
	for _, key := range []string{"old", "new"} {
		changer(b, newer, key, func(v *New) { *v = value() })()
	}
	onOlder := changer(b, older, "old", changeOld)
	onOlder() // moves the value
	testutil.CompareCPU(b, onOlder, changer(b, newer, "new", changeNew))
}

// BenchmarkChangeWithBackup compares a change, including the buddy's work, with an encoding of the value.
func BenchmarkChangeWithBackup(b *testing.B) {
	b.Run("map", func(b *testing.B) {
		compareWithEncoding(b, seatMap(freeSeat), func(v *map[string]newSeat) { (*v)["7"] = newSeat{Price: (*v)["7"].Price + 1} })
	})
	b.Run("list", func(b *testing.B) { compareWithEncoding(b, seatList(freeSeat), func(v *[]newSeat) { (*v)[7].Price++ }) })
	b.Run("short list", func(b *testing.B) {
		compareWithEncoding(b, seatList(freeSeat)[:200], func(v *[]newSeat) { (*v)[7].Price++ })
	})
	b.Run("texts", func(b *testing.B) {
		talk := seatList(func(id int) newSeat { return newSeat{ID: id, State: strings.Repeat("Hello, world. ", id%20)} })
		compareWithEncoding(b, talk[:500], func(v *[]newSeat) { (*v)[7].Price++ })
	})
}

func compareWithEncoding[V any](b *testing.B, value V, change func(*V)) {
	b.Helper()
	maps, makeMap := mapsOf[V](2, "m")
	clustertest.Start(b, 2, clustertest.Options{Setup: makeMap})
	changer(b, maps[0], "k", func(v *V) { testutil.Must(b, json.Unmarshal(testutil.MustGet(json.Marshal(&value)), v)) })()
	testutil.CompareCPU(b, changer(b, maps[0], "k", change), func() { testutil.MustGet(json.Marshal(&value)) })
}
