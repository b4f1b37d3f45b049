package members

import (
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/detail"
)

// DescribeFailed returns the former members that an operator should know of: those that still have time to return, and
// those that have taken values with them. failoverDelay is how long values wait, and takeoverDelay how long singletons
// do.
func DescribeFailed(
	now time.Time, all []contract.Tombstone, failoverDelay, takeoverDelay time.Duration,
) (shown []detail.FailedMember) {
	for _, v := range all {
		var wait time.Duration
		if v.Holds() {
			wait = failoverDelay
		}
		if v.Runs() {
			wait = max(wait, takeoverDelay)
		}

		s := detail.FailedMember{Node: v.Node, Since: v.Since, Values: v.Holds() || v.LostValues()}
		switch until := v.Deadline(wait); {
		case v.Awaited() && now.Before(until):
			s.Outcome, s.Until = detail.Awaited, until
		case v.LostValues():
			s.Outcome = detail.Discarded
		case !v.Holds():
			continue
		case v.Replaced:
			s.Outcome = detail.Replaced
		default:
			s.Outcome = detail.Absent
		}
		shown = append(shown, s)
	}
	return shown
}
