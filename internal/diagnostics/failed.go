package diagnostics

import (
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// DescribeFailed returns the former members that an operator should know about: the ones that still have time to
// return, and the ones that failed with state. restored has the instances whose state a backup has replaced.
// failoverDelay is how long other state waits for them, and takeoverDelay is how long leadership does.
func DescribeFailed(
	now time.Time, all []linkapi.Tombstone, restored []string, failoverDelay linkapi.FailoverDelay, takeoverDelay time.Duration,
) (shown []FailedMember) {
	for _, v := range all {
		var wait time.Duration
		isRestored := slices.Contains(restored, v.Instance)
		if v.Holds() && !isRestored {
			wait = failoverDelay.For(v)
		}
		if v.Runs() {
			wait = max(wait, takeoverDelay)
		}

		s := FailedMember{Node: v.Node, Since: v.Since, Values: v.Holds() || v.LostValues()}
		switch until := v.Deadline(wait); {
		case v.Awaited() && now.Before(until):
			s.Outcome, s.Until, s.Values = Awaited, until, s.Values && !isRestored
		case s.Values && isRestored:
			s.Outcome = Restored
		case v.LostValues():
			s.Outcome = Discarded
		case !v.Holds():
			continue
		case v.Replaced:
			s.Outcome = Replaced
		default:
			s.Outcome = Absent
		}
		shown = append(shown, s)
	}
	return shown
}
