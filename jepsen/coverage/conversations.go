package coverage

import "github.com/holdfast-registry/holdfast/jepsen/history"

func conversationJobs(h *history.History) []history.ConversationJob {
	if h.SDK.Stored == nil || h.SDK.Stored.Conversations == nil {
		return nil
	}
	return h.SDK.Stored.Conversations.Jobs
}

func continuesAsNew(h *history.History) (n int) {
	for _, j := range conversationJobs(h) {
		n += j.Result.Continues
	}
	return n
}

func successors(h *history.History) int {
	return count(conversationJobs(h), func(j history.ConversationJob) bool { return j.Successor != "" })
}

func lateRepeats(h *history.History) int {
	return count(h.SDK.Reports, func(r history.Report) bool { return r.Type == history.ReportRepeatedLate })
}
