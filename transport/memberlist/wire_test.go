package memberlist

import (
	"math"
	"reflect"
	"strings"
	"testing"

	swim "github.com/hashicorp/memberlist"
	"github.com/libcluster-go/cluster/transport"
)

func FuzzProfile(f *testing.F) {
	valid := profile{
		7, transport.NotReady, transport.Joining, "10.0.0.1:4370", []string{"web"}, map[string]string{"zone": "a", "": "\xff"},
	}.encode()
	f.Add(valid)
	f.Add(valid[:len(valid)-1])
	f.Fuzz(func(t *testing.T, b []byte) {
		p := decodeProfile(b)
		if again := decodeProfile(p.encode()); !reflect.DeepEqual(p, again) {
			t.Errorf("%+v has become %+v", p, again)
		}
	})
}

func TestLargestProfileFits(t *testing.T) {
	half := strings.Repeat("x", (maxMeta-4)/2)
	p := profile{
		version: math.MaxUint64, state: transport.NotReady, reason: transport.HalfConnected,
		identity: strings.Repeat("x", maxIdentity), meta: map[string]string{half: half},
	}
	if size := len(p.encode()); size > swim.MetaMaxSize {
		t.Errorf("the profile has %d bytes; want at most %d", size, swim.MetaMaxSize)
	}
}
