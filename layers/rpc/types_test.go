package rpc_test

import (
	"context"
	"encoding/json"
	"math/big"
	"net/netip"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/rpc"
)

func wantRejected[T any](t *testing.T, sup *cluster.Supervisor, why string) {
	t.Helper()
	in := func(context.Context, T) (int, error) { return 0, nil }
	testutil.WantErrorText(t, rpc.Method[T, int]{Name: "m"}.Serve(sup, in), why+" … Codec")
	_, err := rpc.Method[T, int]{Name: "m"}.ServeSingleton(t.Context(), in)
	testutil.WantErrorText(t, err, why)

	out := func(context.Context, int) (*T, error) { return new(T), nil }
	testutil.WantErrorText(t, rpc.Method[int, *T]{Name: "m"}.Serve(sup, out), why)
	testutil.Must(t, rpc.Method[int, *T]{Name: "m", Codec: struct{ rpc.Codec }{}}.Serve(sup, out))
}

func TestServeRejectsAFieldThatJSONWouldDrop(t *testing.T) {
	type payment struct{ cents int } //nolint:unused // that's the mistake
	type Base struct{ ID int }
	type shadowing struct {
		Base

		ID int
	}
	type stamped struct {
		time.Time

		N int
	}
	type reading struct {
		Celsius int `json:"°C"`
	}
	type embedding struct {
		Inner Base `json:",embed"`
	}
	synctest.Test(t, func(t *testing.T) {
		sup := clustertest.Start(t, 1, clustertest.Options{}).Node(0).Supervisor
		wantRejected[payment](t, sup, "cents … export it")
		wantRejected[map[string][]*payment](t, sup, "cents")
		wantRejected[shadowing](t, sup, `"ID"`)
		wantRejected[stamped](t, sup, "embeds time.Time")
		wantRejected[reading](t, sup, "Celsius … °C")
		wantRejected[embedding](t, sup, "Inner … embed")
		wantRejected[map[string]big.Int](t, sup, "use a pointer")
	})
}

func TestCommonTypesArriveUnchanged(t *testing.T) {
	type value struct {
		mu sync.Mutex //nolint:unused // a lock is no data

		At    time.Time
		Addr  netip.Addr
		Big   big.Int
		Raw   json.RawMessage
		ID    uuid.UUID
		Any   any
		Votes map[string]string
	}
	synctest.Test(t, func(t *testing.T) {
		c, echo := clustertest.Start(t, 2, clustertest.Options{}), rpc.Method[*value, *value]{Name: "echo"}
		testutil.Must(t, echo.Serve(c.Node(1).Supervisor, func(_ context.Context, v *value) (*value, error) { return v, nil }))
		for _, text := range []string{"café", "caf\xe9"} {
			sent := &value{
				At: time.Unix(1e9, 1).UTC(), Addr: netip.IPv6Loopback(), Big: *big.NewInt(7), Raw: json.RawMessage(`[1]`),
				ID: uuid.UUID{1}, Any: text, Votes: map[string]string{text: "", text[:4]: text},
			}
			got, err := echo.Call(t.Context(), c.Node(0).Supervisor, c.Node(1).Mesh().Self(), sent)
			if err != nil || !reflect.DeepEqual(got, sent) {
				t.Errorf("got %#v, %v; want %#v", got, err, sent)
			}
		}
	})
}
