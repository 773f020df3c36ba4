package coverage

import (
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

func throttledByRates(h *history.History) int {
	n, _ := check.LimitSituations(h)
	return n
}

func reservations(h *history.History) int {
	_, n := check.LimitSituations(h)
	return n
}

// serialKeysKept counts the jobs that were suspended or failed an attempt, and were dispatched again,
// all after the next job of their serial key had been submitted.
func serialKeysKept(h *history.History) int {
	return count(h.Submissions, func(next history.Submission) bool {
		if !next.Key.IsSerial() || next.Repeat || next.Merged() {
			return false
		}
		ahead := history.Keyed{Key: next.Key, Number: next.Number - 1}
		var tokens []uint64
		for _, a := range h.Attempts {
			if a.Keyed == ahead && a.HeldNs > next.ReturnNs && !slices.Contains(tokens, a.Token) {
				tokens = append(tokens, a.Token)
			}
		}
		return len(tokens) > 1
	})
}

func duplicatesOfStarted(h *history.History) int {
	return count(h.Submissions, func(s history.Submission) bool {
		return s.Key == history.UniqueKey && s.Merged() && !s.Repeat &&
			slices.ContainsFunc(h.Attempts, func(a history.Attempt) bool { return a.Job == s.Job && a.BeganNs < s.InvokeNs })
	})
}

func repeatsOfReplaced(h *history.History) int {
	return count(h.Submissions, func(s history.Submission) bool { return s.Repeat && s.Merged() && s.Input > s.Number })
}
