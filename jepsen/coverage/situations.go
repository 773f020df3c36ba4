// Package coverage counts the rare situations that a run exercised. A run without violations says
// nothing about a situation that did not occur. All counts come from the history, never from the
// run's options.
package coverage

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// Situation is a condition without which certain bugs cannot appear.
type Situation struct {
	// Name identifies it on the command line. Counted is a plural phrase that follows the count.
	Name    string `json:"name"`
	Counted string `json:"counted"`
	// Flags are command-line flags that produce it.
	Flags string `json:"-"`
	count func(*history.History) int
}

// The flags of the situations for which the failures workload waits.
const (
	OfFailures         = "--workload failures"
	OfFailuresWithFill = OfFailures + " --nemesis fill"
)

// All returns all situations.
func All() []Situation {
	return []Situation{
		{"leader-fell", "writes in flight when a leader failed", "--nemesis deaf,kill", writesAtFalls},
		{"leader-deposed", "writes that a deposed leader reported as unknown", "--nemesis deaf", writesOfDeposed},
		{"lease-renewed", "lease handles still trusted after a renewal", "--workload locks", renewedHolds},
		{"lease-paused", "lease handles used again after their holder was paused", "--workload locks", pausedHolds},
		{"lease-shared", "lease handles whose lease was released through another handle", "--workload locks", holdsOf(history.Shared)},
		{"release-repeated", "failed releases that were repeated after a new claim", "--workload locks", holdsOf(history.AfterFailedRelease)},
		{"waiter-paused", "waiters that were paused in the queue of a lock", "--workload locks", pausedWaits},
		{"wait-canceled", "waiters that gave up their place in the queue of a lock", "--workload locks", canceledWaits},
		{"lock-deleted", "grants of a temporary lock after its deletion", "--workload locks", holdsAfterDeletions},
		{"poller-turn", "turns that a polling client got while others were in the queue", "--workload locks", turnsOfPoller},
		{"wide-cancel", "trees whose cancellation took several log entries", "--workload jobs", wideCancellations},
		{"cleanup-child", "children that ran for the cleanup of a canceled parent", "--workload jobs", cleanupChildren},
		{"stale-spawn", "batches that a parent sent after losing its lease", "--workload jobs", staleSpawns},
		{"tree-continued", "trees in which a child was continued", "--workload jobs", continuedTrees},
		{"tree-pruned", "trees that were deleted by pruning their root", "--workload jobs", prunedTrees},
		{"tree-expired", "trees that were deleted by a retention rule", "--workload jobs --time 100s", expiredTrees},
		{"rate-full", "times that a rate limit throttled a job", "--workload jobs", throttledByRates},
		{"reservation", "deviations from queue order for a starving job", "--workload jobs", reservations},
		{"serial-kept", "jobs that kept their serial key between attempts while another waited", "--workload jobs", serialKeysKept},
		{"unique-running", "duplicates of a unique job that had started", "--workload jobs", duplicatesOfStarted},
		{"merged-repeat", "repeats of a debounced submission whose input had been replaced", "--workload jobs", repeatsOfReplaced},
		{"step-waited", "readings that found steps waiting, under the kind of limit that had fewest", "--workload jobs", readingsWithWaiters},
		{"step-cut-off", "steps that lost their lease while they had a permit", "--workload jobs", callsThatLostLeases},
		{"budget-exhausted", "steps that failed because a budget was exhausted", "--workload jobs", exhaustedSteps},
		{"budget-raised", "budgets that were spent beyond their first size after a raise", "--workload jobs", raisedBudgets},
		{"once-unknown", "at-most-once steps whose outcome was unknown", "--workload jobs", unknownOutcomes},
		{"headroom-used", "attempts that stored steps while the state was over its quota", "--workload jobs --nemesis fill", attemptsInHeadroom},
		{"result-waited", "attempts that stored a result after waiting for memory", "--workload jobs --nemesis fill", attemptsThatWaited},
		{"sdk-handover", "recorded steps that the other language replayed", "--workload sdk", handovers},
		{"sdk-late-write", "writes that arrived after a later attempt had begun", "--workload sdk", lateWrites},
		{"sdk-reset", "resets that withdrew text from a stream's reader", "--workload sdk", streamResets},
		{"sdk-large", "large values that a handler or client read", "--workload sdk", largeReads},
		{"continued-as-new", "generations that began by continue-as-new", "--workload conversations", continuesAsNew},
		{"successor", "jobs that passed their unread signals to a successor", "--workload conversations", successors},
		{"late-repeat", "repeats of a signal that an earlier generation had read", "--workload conversations", lateRepeats},
		{"handler-ends", "jobs with a failure handler that finished in the rarest of five ways", OfFailures, endsWithHandlers},
		{"handler-retains", "reads of a failed job that a prune or a retention rule had spared, whichever had fewer", OfFailures, readsOfRetained},
		{"handler-rejects", "continues, restarts or retries that an open handler prevented, whichever had fewest", OfFailures, rejectedRepairs},
		{"handler-again", "jobs that had failure jobs for several generations", OfFailures, jobsHandledAgain},
		{"handler-delayed", "failure handlers that stayed due in a full state", OfFailuresWithFill, delayedHandlers},
		{"handler-canceled", "failure handlers that were canceled while due", OfFailuresWithFill, canceledHandlers},
		{"large-snapshot", "snapshots of 8 MiB or more written under load", "--workload heavy", largeSnapshots},
		{"full-log", "log segments filled (16 MiB) and rotated", "--workload heavy", func(h *history.History) int { return len(h.FullLogs) }},
		{"calls-at-once", "writes that overtook an earlier write of the same client", "--workload heavy", overtakingWrites},
	}
}

// CheckNames returns an error if any name is not that of a situation.
func CheckNames(names []string) error {
	var known []string
	for _, s := range All() {
		known = append(known, s.Name)
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			return fmt.Errorf("unknown situation %q: choose from %s", name, strings.Join(known, ","))
		}
	}
	return nil
}

// Count is how often a situation occurred in a run.
type Count struct {
	Situation
	Times int `json:"times"`
}

// Counts has a count for each situation.
type Counts []Count

// In counts the situations in a history.
func In(h *history.History) (counts Counts) {
	for _, s := range All() {
		counts = append(counts, Count{s, s.count(h)})
	}
	return counts
}

// Missed returns the names of the situations that did not occur.
func (counts Counts) Missed() (names []string) {
	for _, c := range counts {
		if c.Times == 0 {
			names = append(names, c.Name)
		}
	}
	return names
}
