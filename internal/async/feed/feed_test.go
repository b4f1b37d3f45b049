package feed

import (
	"context"
	"fmt"
	"slices"
	"testing"
)

// stringHub returns a hub of strings whose snapshot is the number of updates.
func stringHub(size int) (h *Hub[string], publish func()) {
	n := 0
	h = NewHub(size,
		func() string { return fmt.Sprint("at ", n) },
		func(dropped int) string { return fmt.Sprint("dropped ", dropped) })
	return h, func() { h.Publish(func() { n++ }, fmt.Sprint("event ", n+1)) }
}

func TestSnapshotThenEvents(t *testing.T) {
	hub, publish := stringHub(8)
	publish()
	events := hub.Subscribe(t.Context())
	publish()
	publish()
	hub.Close()
	hub.Close()
	publish()
	if got, want := slices.Collect(all(events)), []string{"at 1", "event 2", "event 3"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got, want := slices.Collect(all(hub.Subscribe(t.Context()))), []string{"at 4"}; !slices.Equal(got, want) {
		t.Errorf("after Close: got %q, want %q", got, want)
	}
}

func TestSlowSubscriberLags(t *testing.T) {
	hub, publish := stringHub(2)
	slow, fast := hub.Subscribe(t.Context()), hub.Subscribe(t.Context())
	seen := []string{<-fast}
	for range 6 {
		publish()
		seen = append(seen, <-fast)
	}
	hub.Close()
	if want := []string{"at 0", "event 1", "event 2", "event 3", "event 4", "event 5", "event 6"}; !slices.Equal(seen, want) {
		t.Errorf("fast: got %q, want %q", seen, want)
	}
	if got, want := slices.Collect(all(slow)), []string{"dropped 4", "at 4", "event 5", "event 6"}; !slices.Equal(got, want) {
		t.Errorf("slow: got %q, want %q", got, want)
	}
}

// The count excludes snapshots, and events that an earlier count has already reported.
func TestDroppedCountsEachEventOnce(t *testing.T) {
	tests := []struct {
		name  string
		read  int // after the first overflow
		then  int // events
		first string
	}{
		{name: "the count is unread", read: 0, then: 1, first: "dropped 4"},
		{name: "a second overflow", read: 0, then: 5, first: "dropped 10"},
		{name: "many overflows", read: 0, then: 100, first: "dropped 103"},
		{name: "the count is read", read: 1, then: 4, first: "dropped 4"},
		{name: "the snapshot is read", read: 2, then: 5, first: "dropped 5"},
		{name: "an event is read", read: 3, then: 5, first: "dropped 5"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			hub, publish := stringHub(2)
			events := hub.Subscribe(t.Context())
			for range 5 { // the first four are dropped
				publish()
			}
			for range tt.read {
				<-events
			}
			for range tt.then {
				publish()
			}
			hub.Close()
			if got := <-events; got != tt.first {
				t.Errorf("got %q, want %q", got, tt.first)
			}
		})
	}
}

func TestDoneContextUnsubscribes(t *testing.T) {
	hub, publish := stringHub(1)
	ctx, cancel := context.WithCancel(t.Context())
	events := hub.Subscribe(ctx)
	cancel()
	for range events { // the test times out unless the channel is closed
	}
	publish()
	hub.Close()
}

func all(ch <-chan string) func(func(string) bool) {
	return func(yield func(string) bool) {
		for e := range ch {
			if !yield(e) {
				return
			}
		}
	}
}
