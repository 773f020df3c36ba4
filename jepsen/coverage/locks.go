package coverage

import (
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

func pausedWaits(h *history.History) int {
	return count(h.Waits, func(w history.Wait) bool {
		return w.QueuedNs > 0 && slices.ContainsFunc(h.Lives, func(l history.Life) bool {
			return l.Worker == w.Worker && w.QueuedNs < l.PausedNs && l.ResumedNs <= w.EndedNs
		})
	})
}

func canceledWaits(h *history.History) int {
	return count(h.Waits, func(w history.Wait) bool { return w.QueuedNs > 0 && w.Canceled })
}

func holdsAfterDeletions(h *history.History) int {
	return count(h.Holds, func(hold history.Hold) bool { return h.TokenBeforeDeletion(hold) > 0 })
}

// turnsOfPoller omits the turns for which the poller did not have to pass a queue.
func turnsOfPoller(h *history.History) int {
	return count(h.Holds, func(hold history.Hold) bool {
		return hold.Use == history.Polled && slices.ContainsFunc(h.Waits, func(w history.Wait) bool {
			return w.Process == hold.Process && w.QueuedNs > 0 && w.QueuedNs < hold.BeganNs && hold.BeganNs < w.SteadyNs
		})
	})
}
