package presence_test

import (
	"fmt"
	"iter"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster/presence"
)

func TestWatchersShareChangesButNotTheirMaps(t *testing.T) {
	const users, watchers = 50, 20
	synctest.Test(t, func(t *testing.T) {
		_, online := start(t, 1, 0)
		var reads []func() (map[string][]presence.Entry[int], bool)
		for range watchers {
			read, stop := iter.Pull(online[0].Watch(t.Context(), "lobby"))
			defer stop()
			read()
			reads = append(reads, read)
		}

		fill(online[0], "user-", users)
		if noted := online[0].Sizes().Unread; noted != users {
			t.Errorf("%d changes were noted %d times; want once each", users, noted)
		}
		for i, read := range reads {
			changed, _ := read()
			if got, want := flatten(changed), flatten(online[0].List("lobby")); !slices.Equal(got, want) {
				t.Fatalf("watcher %d got %q; want %q", i, got, want)
			}
			changed["user-0"][0].Value = -1
			delete(changed, "user-1")

			// The next watcher must see this change, although its set has been read before.
			if i%2 == 1 {
				fill(online[0], fmt.Sprint("late-", i), 1)
			}
		}
	})
}
