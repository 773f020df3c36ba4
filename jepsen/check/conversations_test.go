//go:build slow

package check

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// conversationStory has four messages of one sender, and two jobs that read those with these numbers.
func conversationStory(first, second []int) history.SDK {
	story := history.SDK{
		Reports: []history.Report{
			{Type: history.ReportBegan, Job: "b", Token: 4},
			{Type: history.ReportBegan, Job: "a", Token: 3},
			{Type: history.ReportBegan, Job: "a", Token: 1},
			{Type: history.ReportRepeatedLate, Name: "k", Message: history.Message{Number: 1}},
		},
		Stored: &history.Stored{Conversations: new(history.Conversations)},
	}
	for number := 1; number <= 4; number++ {
		story.Reports = append(story.Reports, history.Report{Type: history.ReportSent, Name: "k", Message: history.Message{Number: number}})
	}
	job := func(id string, numbers []int) history.ConversationJob {
		j := history.ConversationJob{ID: id, Result: history.Conversation{Key: "k"}}
		for _, number := range numbers {
			message := history.Message{Number: number}
			j.Result.Read = append(j.Result.Read, message)
			j.Text += message.String()
		}
		return j
	}
	story.Stored.Conversations.Jobs = []history.ConversationJob{job("b", second), job("a", first)}
	return story
}

func TestCheckConversations(t *testing.T) {
	spoiled := func(spoil func([]history.Report, *history.Conversations)) history.SDK {
		story := conversationStory([]int{1, 2}, []int{3, 4})
		spoil(story.Reports, story.Stored.Conversations)
		return story
	}
	for _, c := range []struct {
		name  string
		want  Sentence
		story history.SDK
	}{
		{"correct", "", conversationStory([]int{1, 2}, []int{3, 4})},
		{"lost", SignalsAreReadOnce, conversationStory([]int{1, 2}, []int{4})},
		{"last lost", SignalsAreReadOnce, conversationStory([]int{1, 2}, []int{3})},
		{"repeated in a job", SignalsAreReadOnce, conversationStory([]int{1, 2, 1}, []int{3, 4})},
		{"repeated in the successor", SignalsAreReadOnce, conversationStory([]int{1, 2}, []int{2, 3, 4})},
		{"invented", SignalsAreReadOnce, conversationStory([]int{1, 2}, []int{3, 4, 5})},
		{"reordered in a job", SendersKeepOrder, conversationStory([]int{2, 1}, []int{3, 4})},
		{"reordered across jobs", SendersKeepOrder, conversationStory([]int{1, 3}, []int{2, 4})},
		{"attempts interleave", OneJobPerKey, spoiled(func(r []history.Report, _ *history.Conversations) { r[0].Token = 2 })},
		{"listed together", OneJobPerKey, spoiled(func(_ []history.Report, c *history.Conversations) { c.Overlaps = map[string]string{"k": "a and b"} })},
		{"repeat rejected", ClientsCarryOn, spoiled(func(r []history.Report, _ *history.Conversations) { r[3].Error = "conflict" })},
		{"await failed", ClientsCarryOn, spoiled(func(_ []history.Report, c *history.Conversations) { c.Jobs[0].Error = "life ended" })},
		{"text lost", ClientsCarryOn, spoiled(func(_ []history.Report, c *history.Conversations) { c.Jobs[0].Text = "[0.4]" })},
	} {
		t.Run(c.name, func(t *testing.T) {
			found := Judge(&history.History{SDK: c.story}, Options{}).Violations()
			if c.want != "" && len(found) == 0 || slices.ContainsFunc(found, func(v Violation) bool { return v.Sentence != c.want }) {
				t.Errorf("found %v, want %q", found, c.want)
			}
		})
	}
}
