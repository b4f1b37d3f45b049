package wire

import (
	"reflect"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

func TestRecordCarriesEveryFieldOfAProfile(t *testing.T) {
	sent := &Record{
		Revision: 1, State: transport.Stopping, Reason: transport.Joining, Identity: "a", Roles: []string{"web"},
		Offers: []linkapi.Offer{{Name: "job", MinMembers: 1}}, Standing: linkapi.Outvoted, DiscoveryFails: true,
		Wait:  &linkapi.Wait{Since: time.Now(), Missing: []linkapi.Absentee{{Node: "10.0.0.1:4370", Instance: Instance{1}.String()}}},
		Lease: linkapi.LeaseState{Works: true},
	}
	got, err := DecodeRecord(sent.Encode())
	if err != nil {
		t.Fatal(err)
	}

	profile := reflect.ValueOf(got.Profile)
	for _, f := range reflect.VisibleFields(profile.Type()) {
		if profile.FieldByIndex(f.Index).IsZero() {
			t.Errorf("a record doesn't carry %s, or this test doesn't set it", f.Name)
		}
	}
}
