package rules

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// CurrentFailure describes what an unfinished process has not recovered from: the code of the newest
// such failure, and the most times that it or one of its steps has failed. count is 0 for a healthy
// process, whatever its history. hasWait is true if the record has a wait. Spec 3.20.
func CurrentFailure(runs *registry.ProcessRuns, hasWait bool) (code string, count uint64) {
	attemptFailed := !hasWait && runs.Parked == nil && lastAttemptFailed(runs)
	if attemptFailed {
		code, count = runs.LastFailure.Code, max(runs.Failures, FailuresInARow(runs, 0))
	}
	// A step's backoff suspends the job until a time. A job suspended without one is not retrying.
	if len(runs.FailingSteps) == 0 || runs.Parked != nil && runs.NotBeforeMs == 0 {
		return code, count
	}
	for i := range runs.FailingSteps {
		count = max(count, runs.FailingSteps[i].Attempts, 1)
	}
	if newest := &runs.FailingSteps[len(runs.FailingSteps)-1]; !attemptFailed || newest.AtMs > runs.LastFailure.AtMs {
		code = newest.Code
	}
	return code, count
}

// Failing returns [registry.ProcessView.Failing], and the message of that failure.
func Failing(r *registry.ProcessRecord) (part, message string) {
	runs := &r.Runs
	if _, count := CurrentFailure(runs, r.Wait != nil); count == 0 || r.Status.State.Terminal() {
		return "", ""
	}
	attemptFailed := r.Wait == nil && runs.Parked == nil && lastAttemptFailed(runs)
	if n := len(runs.FailingSteps); n > 0 && (!attemptFailed || runs.FailingSteps[n-1].AtMs > runs.LastFailure.AtMs) {
		return "step", runs.FailingSteps[n-1].Message
	}
	return "attempt", runs.LastFailure.Message
}

// lastAttemptFailed reports whether the newest finished attempt is the one in LastFailure. An attempt
// in progress proves nothing yet. The times are compared too, because a failure need not have a code.
func lastAttemptFailed(runs *registry.ProcessRuns) bool {
	failure, n := runs.LastFailure, len(runs.PastLeases)
	return failure != nil && n > 0 && runs.PastLeases[n-1].EndedAtMs == failure.AtMs && runs.PastLeases[n-1].Code == failure.Code
}

// FailuresInARow counts the newest past leases that were granted at or after sinceMs and have failed,
// whether or not that used an attempt. The state machine calls it, so its result must never change.
func FailuresInARow(runs *registry.ProcessRuns, sinceMs uint64) (count uint64) {
	for _, lease := range slices.Backward(runs.PastLeases) {
		if lease.Code == "" || lease.ClaimedAtMs < sinceMs {
			break
		}
		count++
	}
	return count
}
