package rpc_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/rpc"
)

type product struct {
	ID         int
	SKU, Title string
	Tags       []string
	At         time.Time
}

// catalog returns 1,000 products, one of which has the given title.
func catalog(title string) []product {
	all := slices.Repeat([]product{{7, "SKU-7", "Blue cotton shirt", []string{"sale", "new"}, time.Unix(1e9, 0).UTC()}}, 1000)
	all[500].Title = title
	return all
}

func markup() string {
	return strings.Repeat(`<li><a href="/shirts">Sizes &amp; colors</a></li>`, 2000)
}

// startMeasuring returns a function that sends a value to another node, and returns the size of that request.
func startMeasuring[In any](tb testing.TB) func(In) int {
	tb.Helper()
	measure := rpc.Method[In, int]{Name: "measure"}
	c := clustertest.Start(tb, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
		testutil.Must(tb, measure.Serve(n.Supervisor, func(ctx context.Context, _ In) (int, error) {
			return len(rpc.Incoming(ctx).Data), nil
		}))
	}})
	return func(in In) int {
		return testutil.MustGet(measure.Call(tb.Context(), c.Node(0).Supervisor, c.Node(1).Mesh().Self(), in))
	}
}

func TestReplacementCharacterCostsNoAllocations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		call := startMeasuring[[]product](t)
		allocs := func(all []product) float64 { return testing.AllocsPerRun(3, func() { call(all) }) }
		if with, without := allocs(catalog("caf\ufffd")), allocs(catalog("café")); with > 1.2*without {
			t.Errorf("a call allocates %v times with U+FFFD, and %v times without", with, without)
		}
	})
}

func TestHTMLKeepsItsSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page := markup()
		if got, want := startMeasuring[string](t)(page), len(page)+strings.Count(page, `"`)+len(`""`); got != want {
			t.Errorf("%d bytes of HTML are sent as %d; want %d", len(page), got, want)
		}
	})
}
