package check

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// checkSDKLocks checks that the holds of each lock follow one another with growing fencing tokens,
// and that every language had one.
func checkSDKLocks(run *sdkRun) string {
	violate := func(sentence Sentence, atNs int64, format string, args ...any) {
		run.violations = append(run.violations, Violation{Sentence: sentence, AtNs: atNs, Detail: fmt.Sprintf(format, args...)})
	}
	for _, r := range run.locks {
		if r.Error != "" {
			violate(LocksAreGranted, r.AtNs, "a lock of %s failed: %s", r.Process, r.Error)
		}
	}
	holds := lastChecks(run.locks)
	previous := make(map[string]history.Report)
	granted := make(map[string]bool)
	for _, r := range holds {
		before := previous[r.Hold.Lock]
		if overlapMs := before.Hold.CheckedMs - r.Hold.BeganMs; overlapMs > 0 {
			violate(TrustEndsFirst, r.AtNs, "%s trusted %s (fencing token %d) %d ms after %s had acquired it (fencing token %d)",
				before.Process, r.Hold.Lock, before.Hold.Token, overlapMs, r.Process, r.Hold.Token)
		}
		if r.Hold.Token <= before.Hold.Token {
			violate(HoldersGetNewTokens, r.AtNs, "%s got fencing token %d for %s after %s had %d",
				r.Process, r.Hold.Token, r.Hold.Lock, before.Process, before.Hold.Token)
		}
		previous[r.Hold.Lock] = r
		granted[r.Language()] = true
	}
	if run.stored != nil {
		for _, language := range run.stored.LockLanguages {
			if !granted[language] {
				violate(LocksAreGranted, 0, "no %s worker got a lock", language)
			}
		}
	}
	return fmt.Sprintf("%d holds of %d locks", len(holds), len(previous))
}

// lastChecks returns the last report of each hold, in the order in which the holds began.
func lastChecks(reports []history.Report) []history.Report {
	// The key has no token, because a token that is issued twice must not merge two holds.
	type key struct {
		process, lock string
		beganMs       int64
	}
	last := make(map[key]history.Report)
	for _, r := range reports {
		if r.Error == "" {
			last[key{r.Process, r.Hold.Lock, r.Hold.BeganMs}] = r
		}
	}
	return slices.SortedFunc(maps.Values(last), func(a, b history.Report) int {
		return cmp.Or(cmp.Compare(a.Hold.BeganMs, b.Hold.BeganMs), cmp.Compare(a.Hold.Token, b.Hold.Token))
	})
}
