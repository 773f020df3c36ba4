package coverage

import (
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// cancelsPerEntry is how many children the leader cancels with one log entry. Spec A34.
const cancelsPerEntry = 256

// wideCancellations counts the trees whose cancellation took more than one log entry.
func wideCancellations(h *history.History) int {
	return count(h.Trees, func(t history.Tree) bool { return count(t.Jobs, history.TreeJob.CanceledByParent) > cancelsPerEntry })
}

func cleanupChildren(h *history.History) int {
	return count(h.TreeAttempts, func(a history.TreeAttempt) bool { return a.Undoes && len(a.EffectsNs) > 0 })
}

func staleSpawns(h *history.History) int {
	return count(h.TreeAttempts, func(a history.TreeAttempt) bool { return a.Stale })
}

// continuedTrees counts the trees in which a job below the root was continued.
func continuedTrees(h *history.History) int {
	return count(h.Trees, func(t history.Tree) bool {
		return slices.ContainsFunc(t.Jobs, func(j history.TreeJob) bool { return j.Parent != "" && len(j.PastLives) > 0 })
	})
}

func prunedTrees(h *history.History) int {
	return count(h.Trees, func(t history.Tree) bool { return t.Pruned && len(t.Jobs) > 1 })
}

func expiredTrees(h *history.History) int {
	return count(h.Trees, func(t history.Tree) bool { return t.ExpiredMs > 0 && len(t.Jobs) > 1 })
}
