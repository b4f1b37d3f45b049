package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/meshtest"
)

// A user has a keyboard and a screen.
type user struct {
	keyboard io.Writer
	screen   chan string
}

func (u user) Write(line []byte) (int, error) {
	u.screen <- strings.TrimSpace(string(line))
	return len(line), nil
}

func join(t *testing.T, node *meshtest.Node, name string) user {
	t.Helper()
	in, keyboard := io.Pipe()
	t.Cleanup(func() { _ = keyboard.Close() })

	u := user{keyboard: keyboard, screen: make(chan string, 100)}
	go func() {
		if err := chat(t.Context(), node.Supervisor, name, "lobby", in, u); err != nil {
			t.Error(err)
		}
	}()
	time.Sleep(time.Second)
	return u
}

func (u user) says(line string) { fmt.Fprintln(u.keyboard, line) }

// sees checks the new lines on the screen. Lines from different nodes have no order.
func (u user) sees(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()

	var got []string
	for len(u.screen) > 0 {
		got = append(got, <-u.screen)
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("the screen shows %q, want %q", got, want)
	}
}

func TestPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := meshtest.Start(t, 3, meshtest.Options{})
		alice, bob, carol := join(t, c.Node(0), "alice"), join(t, c.Node(1), "bob"), join(t, c.Node(2), "carol")
		missed := func(i int) string { return fmt.Sprint("* you may have missed lines from ", c.Node(i).Host.Node()) }

		alice.says("hello")
		for _, u := range []user{alice, bob, carol} {
			u.sees(t, "alice: hello")
		}

		c.Partition([]int{0, 1}, []int{2})
		alice.says("where is carol?")
		time.Sleep(time.Minute)
		bob.sees(t, missed(2), "alice: where is carol?")
		carol.sees(t, missed(0), missed(1))

		c.Heal()
		c.WaitConverged()
		alice.says("welcome back")
		carol.sees(t, missed(0), "alice: welcome back") // bob has said nothing
	})
}
