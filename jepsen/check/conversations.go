package check

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// keyedMessage identifies a message in a run.
type keyedMessage struct {
	key string
	history.Message
}

// tokenRange has the least and the greatest fencing token of a job's attempts.
type tokenRange struct{ first, last uint64 }

// conversations is the state of the checker of the conversations workload.
type conversations struct {
	// sent has all messages that were sent, and is true for the acknowledged ones.
	sent             map[keyedMessage]bool
	tokens           map[string]tokenRange
	repeats, retries int
	found            []Violation
}

// checkConversations compares what the senders have sent with what the jobs have returned. It reads
// no journal, and orders the jobs of a key by their fencing tokens.
func checkConversations(v *view) (violations []Violation, checked, undecided string) {
	if v.SDK.Stored == nil || v.SDK.Stored.Conversations == nil {
		return nil, "nothing: no conversation took place", ""
	}
	seen := v.SDK.Stored.Conversations
	c := &conversations{sent: make(map[keyedMessage]bool), tokens: make(map[string]tokenRange)}
	for _, r := range v.SDK.Reports {
		c.add(r)
	}
	jobs := slices.SortedFunc(slices.Values(seen.Jobs), func(a, b history.ConversationJob) int {
		return cmp.Compare(c.tokens[a.ID].first, c.tokens[b.ID].first)
	})
	c.checkJobs(jobs)
	c.checkMessages(jobs)
	for _, key := range slices.Sorted(maps.Keys(seen.Overlaps)) {
		c.violate(OneJobPerKey, "a listing had the unfinished jobs %s of key %s", seen.Overlaps[key], key)
	}
	if len(seen.Missed) > 0 {
		undecided = "the run stalled before these goals: " + strings.Join(seen.Missed, "; ")
	}
	return c.found, fmt.Sprintf("%d signals to %d jobs, with %d repeats and %d retries; %d faults of workers",
		len(c.sent), len(jobs), c.repeats, c.retries, seen.Faults), undecided
}

func (c *conversations) violate(sentence Sentence, format string, args ...any) {
	c.found = append(c.found, violated(sentence, format, args...))
}

func (c *conversations) add(r history.Report) {
	switch r.Type {
	case history.ReportBegan:
		known := c.tokens[r.Job]
		c.tokens[r.Job] = tokenRange{min(cmp.Or(known.first, r.Token), r.Token), max(known.last, r.Token)}
	case history.ReportSent, history.ReportRepeated, history.ReportRepeatedLate:
		message := keyedMessage{r.Name, r.Message}
		c.sent[message] = c.sent[message] || r.Error == ""
		c.retries += r.Retries
		if r.Type != history.ReportSent {
			c.repeats++
		}
		if r.Error != "" {
			c.violate(ClientsCarryOn, "signal %v of %s was not acknowledged: %s", r.Message, r.Name, r.Error)
		}
	}
}

func (c *conversations) checkJobs(jobs []history.ConversationJob) {
	latest := make(map[string]string)
	for _, j := range jobs {
		if j.Error != "" {
			c.violate(ClientsCarryOn, "job %s: %s", j.ID, j.Error)
			continue
		}
		var text strings.Builder
		for _, message := range j.Result.Read {
			text.WriteString(message.String())
		}
		if j.Text != text.String() {
			c.violate(ClientsCarryOn, "job %s has written %s, but its reader got %s", j.ID, &text, j.Text)
		}
		if previous := latest[j.Result.Key]; c.tokens[previous].last > c.tokens[j.ID].first {
			c.violate(OneJobPerKey, "job %s of key %s began before the last attempt of %s", j.ID, j.Result.Key, previous)
		}
		latest[j.Result.Key] = j.ID
	}
}

func (c *conversations) checkMessages(jobs []history.ConversationJob) {
	readBy := make(map[keyedMessage]string)
	// latest has the greatest number of each sender, under its message 0.
	latest := make(map[keyedMessage]int)
	for _, j := range jobs {
		key := j.Result.Key
		for _, m := range j.Result.Read {
			message, sender := keyedMessage{key, m}, keyedMessage{key, history.Message{Sender: m.Sender}}
			switch _, sent := c.sent[message]; {
			case !sent:
				c.violate(SignalsAreReadOnce, "job %s has read signal %v of %s, which was not sent", j.ID, m, key)
			case readBy[message] != "":
				c.violate(SignalsAreReadOnce, "signal %v of %s was read by job %s, and again by %s", m, key, readBy[message], j.ID)
			case m.Number < latest[sender]:
				c.violate(SendersKeepOrder, "job %s has read signal %v of %s after number %d", j.ID, m, key, latest[sender])
			}
			readBy[message], latest[sender] = j.ID, max(latest[sender], m.Number)
		}
	}
	for _, m := range slices.SortedFunc(maps.Keys(c.sent), compareMessages) {
		if c.sent[m] && readBy[m] == "" {
			c.violate(SignalsAreReadOnce, "signal %v of %s was acknowledged, but is in no job's result", m.Message, m.key)
		}
	}
}

func compareMessages(a, b keyedMessage) int {
	return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.key, b.key), cmp.Compare(a.Sender, b.Sender))
}
