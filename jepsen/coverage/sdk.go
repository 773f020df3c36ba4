package coverage

import "github.com/holdfast-registry/holdfast/jepsen/history"

// handovers counts the results of steps that a worker of another language has received in a replay.
func handovers(h *history.History) int {
	executedIn := make(map[string]string)
	for _, r := range h.SDK.Reports {
		if r.Type == history.ReportExecuted {
			executedIn[r.Value.ID()] = r.Language()
		}
	}
	return count(h.SDK.Reports, func(r history.Report) bool {
		first, isStep := executedIn[r.Value.ID()]
		return r.Type == history.ReportReceived && isStep && first != r.Language()
	})
}

func lateWrites(h *history.History) int {
	return count(h.SDK.Reports, func(r history.Report) bool { return r.Type == history.ReportLateWrite })
}

func streamResets(h *history.History) int {
	return count(h.SDK.Reports, func(r history.Report) bool { return r.Chunk != nil && r.Chunk.Reset })
}

func largeReads(h *history.History) int {
	return count(h.SDK.Reports, func(r history.Report) bool {
		return r.Value.Large() && r.Type != history.ReportSubmitted && r.Type != history.ReportReturned
	})
}
