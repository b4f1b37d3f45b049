package keyed_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/rpc"
)

// A report adds up the values of all nodes. It tries again until it has seen each of them exactly once.
func ExampleMap_Each_total() {
	sup, stop := newAlone()
	defer stop()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()

	visits, err := keyed.New(sup, "visits", keyed.Options[int]{})
	check(err)
	sumVisits := rpc.Method[struct{}, int]{Name: "sum-visits"}
	check(sumVisits.Serve(sup, func(ctx context.Context, _ struct{}) (sum int, _ error) {
		err := visits.Each(ctx, func(_ string, n *int) error { sum += *n; return keyed.Unchanged })
		return sum, err
	}))
	check(sup.Start())
	for _, page := range []string{"home", "help", "home"} {
		check(visits.Do(ctx, page, func(n *int) error { *n++; return nil }))
	}

	sums, err := sumVisits.CallAll(ctx, sup, struct{}{})
	for errors.Is(err, keyed.ErrIncomplete) && ctx.Err() == nil {
		time.Sleep(time.Second)
		sums, err = sumVisits.CallAll(ctx, sup, struct{}{})
	}
	check(err)

	total := 0
	for _, sum := range sums {
		total += sum
	}
	fmt.Println(total)
	// Output: 3
}
