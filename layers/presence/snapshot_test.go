package presence

import (
	"reflect"
	"strconv"
	"testing"
)

// Following a pointer for each user would make a snapshot hold the lock several times as long.
func TestRoomStoresItsUsersInPlace(t *testing.T) {
	if user := reflect.TypeOf(rooms[int]{}.users).Elem().Elem(); user.Kind() != reflect.Struct {
		t.Errorf("a room stores each user as a %s", user)
	}
}

// BenchmarkSnapshot measures how long List and Watch hold the tracker's lock for a room of 100,000 users.
func BenchmarkSnapshot(b *testing.B) {
	rs, from := rooms[int]{users: map[string]map[string]user[int]{}}, new(origin)
	for i := range 100_000 {
		rs.apply(from, change{ID: uint64(i), Room: "lobby", User: strconv.Itoa(i)}, record[int]{})
	}
	for b.Loop() {
		rs.snapshot("lobby")
	}
}
