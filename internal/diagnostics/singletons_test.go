package diagnostics_test

import (
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/diagnostics"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

func TestPromiseIsInferredFromATombstone(t *testing.T) {
	for _, tt := range []struct {
		name       string
		minMembers []int // of each member's offer
		failedWith string
		ago        time.Duration
		want       bool
	}{
		{"the holder has just failed", []int{2, 2}, "job", 0, true},
		{"the promise has ended", []int{2, 2}, "job", time.Minute, false},
		{"the node ran another singleton", []int{2, 2}, "other", 0, false},
		{"the singleton needs no promises", []int{1, 1}, "job", 0, false},
		{"only the second offer needs promises", []int{1, 2}, "job", 0, true},
		{"only the first offer needs promises", []int{2, 1}, "job", 0, true},
	} {
		failed := linkapi.Tombstone{Since: time.Now().Add(-tt.ago), Singletons: linkapi.NameSet{}.With(tt.failedWith)}
		snapshot := linkapi.Snapshot{DownAfter: 10 * time.Second, Failed: []linkapi.Tombstone{failed}}
		for _, n := range tt.minMembers {
			snapshot.Records = append(snapshot.Records, linkapi.Record{
				State:  transport.Ready,
				Offers: []linkapi.Offer{{Name: "job", Stage: linkapi.Candidate, MinMembers: n}},
			})
		}

		if problem := diagnostics.DescribeSingletons(snapshot)[0].Problem; strings.Contains(problem, "promise") != tt.want {
			t.Errorf("if %s, the problem is %q", tt.name, problem)
		}
	}
}

func TestAQuorumIsBlamedOnlyWhereItIsSet(t *testing.T) {
	for _, tt := range []struct {
		minMembers int
		wait       *linkapi.Wait
		want       string
	}{
		{1, &linkapi.Wait{}, "no ready candidate is in the majority"},
		{1, nil, "every ready candidate is backing off"},
		{2, &linkapi.Wait{}, "every ready candidate lacks a quorum"},
	} {
		r := linkapi.Record{
			Wait: tt.wait, Offers: []linkapi.Offer{{Name: "job", MinMembers: tt.minMembers}},
			State: transport.Ready,
		}
		if got := diagnostics.SingletonProblem("job", linkapi.Snapshot{Records: []linkapi.Record{r, r}}); !strings.HasPrefix(got, tt.want) {
			t.Errorf("with MinMembers %d and the wait %v, the problem is %q; want %q", tt.minMembers, tt.wait, got, tt.want)
		}
	}
}
