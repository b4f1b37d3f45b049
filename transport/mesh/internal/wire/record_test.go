package wire

import (
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

func TestRecordCarriesEveryFieldOfAProfile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // a Wait travels as its age
		missing := linkapi.Absentee{Node: "10.0.0.1:4370", Instance: Instance{1}.String()}
		full := reflect.ValueOf(Record{
			State: transport.Stopping, Reason: transport.Joining, Identity: "a", Roles: []string{"web"},
			Offers:   []linkapi.Offer{{Name: "job", Stage: linkapi.Running, Priority: 2, Side: 3, MinMembers: 4}},
			Standing: linkapi.Outvoted, DiscoveryFails: true,
			Wait:  &linkapi.Wait{Since: time.Now().Add(-time.Second), Missing: []linkapi.Absentee{missing}},
			Lease: linkapi.LeaseState{Tag: 5, Works: true, Hint: "check the Role"},
			Place: linkapi.Place{Machine: 7, Zone: "eu-1a"},
			Maps:  linkapi.NameSet{6}, Discarded: 7, LossyMaps: linkapi.NameSet{8},
		})

		// Each field travels alone, because the encoding leaves out those at the end that are zero.
		for _, f := range reflect.VisibleFields(full.Type()) {
			if isInProfile := len(f.Index) > 1 && !f.Anonymous; !isInProfile {
				continue
			}
			want, sent := full.FieldByIndex(f.Index), &Record{State: transport.NotReady}
			wantSet(t, f.Name, want)
			reflect.ValueOf(sent).Elem().FieldByIndex(f.Index).Set(want)

			received, err := DecodeRecord(sent.Encode())
			if err != nil {
				t.Fatal(err)
			}
			if got := reflect.ValueOf(*received).FieldByIndex(f.Index); !reflect.DeepEqual(got.Interface(), want.Interface()) {
				t.Errorf("%s arrives as %+v; want %+v", f.Name, got, want)
			}
		}
	})
}

// wantSet fails if a value is zero, or any exported field within it.
func wantSet(t *testing.T, name string, v reflect.Value) {
	t.Helper()
	switch {
	case v.IsZero():
		t.Errorf("this test doesn't set %s", name)
	case v.Kind() == reflect.Pointer:
		wantSet(t, name, v.Elem())
	case v.Kind() == reflect.Slice:
		wantSet(t, name, v.Index(0))
	case v.Kind() == reflect.Struct:
		for f, value := range v.Fields() {
			if f.IsExported() {
				wantSet(t, name+"."+f.Name, value)
			}
		}
	}
}
