package members_test

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/transport/mesh/meshtest"
)

// A plain transport has none of the optional interfaces.
type plain struct{ cluster.Transport }

// A nameless transport doesn't know this node's name either.
type nameless struct{ cluster.Transport }

func (nameless) Self() cluster.Node { return "" }

func wantUnsupported(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("%s: got %v, want ErrUnsupported", what, err)
	}
}

func TestTransportWithoutStates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memory.New()
		a := start(t, listing(&plain{join(t, network, "app@a:1")}, "a:1"))
		time.Sleep(time.Second)
		wantStates(t, a.Members(), "ready")

		b := start(t, listing(&plain{join(t, network, "app@b:1")}, "a:1"))
		time.Sleep(time.Second)
		wantStates(t, a.Members(), "ready ready")
		wantSameOwners(t, a.Members(), b.Members())

		for _, sup := range []*cluster.Supervisor{a, b} {
			wantUnsupported(t, "RunSingleton", sup.RunSingleton(t.Context(), "job", 1, func(context.Context) {}))
		}
		wantUnsupported(t, "Drain", a.Drain(t.Context()))
		wantStates(t, a.Members(), "stopping ready")
	})
}

func TestTransportWithoutANameHasNoOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sup := start(t, listing(&nameless{join(t, memory.New(), "a:1")}, "a:1"))
		must(t, sup.WaitReady(t.Context()))

		_, err := sup.Owner("key")
		wantUnsupported(t, "Owner", err)
	})
}

// This calls every method, so that it also covers those that are added later.
func TestMeshOfASupervisorWithoutOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := start(t, listing(join(t, memory.New(), "a:1"), "a:1")).Mesh()
		arguments := map[reflect.Type]any{
			reflect.TypeFor[context.Context](): t.Context(),
			reflect.TypeFor[cluster.Node]():    cluster.Node("b:1"),
			reflect.TypeFor[string]():          "subject",
		}

		for method, f := range reflect.ValueOf(m).Methods() {
			var in []reflect.Value
			for parameter := range f.Type().Ins() {
				value := reflect.Zero(parameter)
				if argument, ok := arguments[parameter]; ok {
					value = reflect.ValueOf(argument)
				}
				in = append(in, value)
			}
			if f.Type().IsVariadic() {
				in = in[:len(in)-1]
			}

			exempt := method.Name == "Close" || method.Name == "Disconnect" || method.Name == "Announce"
			for _, result := range f.Call(in) {
				err, _ := reflect.TypeAssert[error](result)
				if result.Type() == reflect.TypeFor[error]() && !exempt && !errors.Is(err, mesh.ErrNoMesh) {
					t.Errorf("%s: got %v, want ErrNoMesh", method.Name, err)
				}
			}
		}
	})
}

// Without peer exchange, the two ends of a cut link would both run the job.
func TestSingletonsNeedPeerExchange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := meshtest.Start(t, 1, meshtest.Options{Mesh: mesh.Config{NoPeerExchange: true}}).Node(0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		wantUnsupported(t, "RunSingleton", node.RunSingleton(ctx, "job", 1, func(context.Context) {}))
	})
}
