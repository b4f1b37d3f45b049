package harness

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/diagnostics"
	"github.com/libcluster-go/cluster/internal/layer"
)

// Linked returns the members that a supervisor is linked with.
func Linked(sup *cluster.Supervisor) (nodes []cluster.Node) {
	for _, l := range layer.CoreOf(sup).Status().LinkDetails {
		nodes = append(nodes, l.Node)
	}
	return nodes
}

// WantListing checks why the status knows a node. Empty means that it doesn't.
func (w *World) WantListing(n cluster.Node, want diagnostics.Listing) {
	w.Helper()
	synctest.Wait()
	st := layer.CoreOf(w.Sup).Status()
	known := st.Reported
	for _, t := range st.TopologyDetails {
		known = append(known, t.NodeDetails...)
	}

	var got diagnostics.Listing
	if i := slices.IndexFunc(known, func(x diagnostics.Node) bool { return x.Node == n }); i >= 0 {
		got = known[i].Listing
	}
	if got != want {
		w.Errorf("%s is %q, want %q", n, got, want)
	}
}

// WantLinked checks which nodes are linked once all goroutines are idle.
func (w *World) WantLinked(when string, want ...cluster.Node) {
	w.Helper()
	synctest.Wait()
	var got []cluster.Node
	for _, l := range w.Me.Links() {
		got = append(got, l.Node)
	}
	if !slices.Equal(got, want) {
		w.Errorf("%s: linked with %v, want %v", when, got, want)
	}
	if told := Linked(w.Sup); !slices.Equal(told, want) {
		w.Errorf("%s: the status has %v, want %v", when, told, want)
	}
}

// Warning is in each line of that level.
const Warning = "level=WARN"

// WantLogged checks how many lines contain each text: a level, an attribute, or a value that the test has
// supplied. Messages may change.
func (w *World) WantLogged(when string, want map[string]int) {
	w.Helper()
	synctest.Wait()
	for text, times := range want {
		if n := strings.Count(w.Logs.String(), text); n != times {
			w.Errorf("%s: %q is logged %d times, want %d:\n%s", when, text, n, times, w.Logs)
		}
	}
}

// WantLines checks that each line of an error has a text.
func WantLines(t *testing.T, err error, want []string) {
	t.Helper()
	if err == nil {
		t.Fatal("got no error")
	}
	lines := strings.Split(err.Error(), "\n")
	if len(lines) != len(want) {
		t.Fatalf("%d lines, want %d:\n%s", len(lines), len(want), err)
	}
	for i, w := range want {
		if !strings.Contains(lines[i], w) {
			t.Errorf("got\n%s, want\n%s", lines[i], w)
		}
	}
}

// WantEvents checks the events that are queued once all goroutines are idle.
func (w *World) WantEvents(when string, events <-chan cluster.Event, want ...cluster.Event) {
	w.Helper()
	synctest.Wait()
	var got []cluster.Event
	for len(events) > 0 {
		got = append(got, essentials(<-events))
	}
	if !reflect.DeepEqual(got, want) { //nolint:govet // the errors are the very ones that the test has returned
		w.Errorf("%s: got %d events, want %d", when, len(got), len(want))
		for _, e := range got {
			w.Errorf("got %+v", e)
		}
		for _, e := range want {
			w.Errorf("want %+v", e)
		}
	}
}

// essentials clears the fields that TestEventsIdentifyTheirLink checks.
func essentials(e cluster.Event) cluster.Event {
	e.Time, e.Instance, e.Links = time.Time{}, "", nil
	return e
}

// WantReadyAfter checks how long WaitReady takes.
func WantReadyAfter(t *testing.T, sup *cluster.Supervisor, least, most time.Duration) {
	t.Helper()
	began := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	err := sup.WaitReady(ctx)
	if took := time.Since(began); err != nil || took < least || took > most {
		t.Errorf("WaitReady returns %v after %s, want nil after %s to %s", err, took, least, most)
	}
}

// Converged calls WaitConverged with a timeout.
func (w *World) Converged(within time.Duration) error {
	ctx, cancel := context.WithTimeout(w.Context(), within)
	defer cancel()
	return w.Sup.WaitConverged(ctx)
}

// WantMissing checks that the cluster isn't complete, and what the error names.
func (w *World) WantMissing(when string, want ...string) {
	w.Helper()
	err := w.Converged(time.Second)
	if !errors.Is(err, context.DeadlineExceeded) {
		w.Fatalf("%s: got %v, want a timeout", when, err)
	}
	if slices.ContainsFunc(want, func(name string) bool { return !strings.Contains(err.Error(), name) }) {
		w.Errorf("%s: got %v, want it to name %q", when, err, want)
	}
}

// WantPool checks which nodes a pool has once all goroutines are idle.
func (w *World) WantPool(f *Functions, want ...cluster.Node) {
	w.Helper()
	synctest.Wait()
	if got := f.Nodes(); !slices.Equal(got, want) {
		w.Errorf("the pool has %v, want %v", got, want)
	}
}
