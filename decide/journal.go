package decide

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// journal has the events of an ended life that the next one may keep. Spec A32.
type journal struct {
	entries []journalEntry
	// hasFrom is false if the step from which to forget is not there.
	hasFrom bool
	// failedChildren are the processes whose failures are forgotten. The failures of the handled ones
	// are kept: the life took a step behind them, and may have done their work in another way.
	failedChildren, handled []string
}

type journalEntry struct {
	event *registry.ProcessEvent
	// Name and Value are the payload of a step or a signal of package work.
	Name      string
	Value     json.RawMessage
	forgotten bool
}

// readJournal marks the events that a continuation forgets.
func readJournal(life *fsm.Life, how registry.Continuation, nowMs uint64) *journal {
	j, forgets := new(journal), how.Restart
	for event := range life.Events() {
		if _, core := rules.CoreEventType(event.EventType); core || event.Semantics.Terminal != nil || event.EventType == rules.EventProgress {
			continue
		}
		entry := journalEntry{event: event}
		if event.EventType == rules.EventStep || event.EventType == rules.EventSignal {
			_ = json.Unmarshal(event.Payload, &entry) // a payload in another form is kept as it is
		}
		forgets = forgets || how.From != "" && entry.label() == how.From
		entry.forgotten = forgets
		j.entries = append(j.entries, entry)
	}
	j.hasFrom = forgets || how.From == ""
	j.forgetFailures(nowMs)
	return j
}

// forgetFailures forgets the failures behind which no step is kept.
func (j *journal) forgetFailures(nowMs uint64) {
	stepFollows := false
	for i := range slices.Backward(j.entries) {
		entry := &j.entries[i]
		var output registry.ProcessAwaitOutput
		switch child, awaits := entry.step(rules.AwaitStep); {
		case !awaits:
			if !stepFollows && !entry.forgotten && entry.event.EventType == rules.EventStep {
				stepFollows = true
				j.reopenQuestion(entry, nowMs)
			}
		case output.UnmarshalJSON(entry.Value) != nil || output.Kind == registry.OutputSuccess:
		case stepFollows:
			j.handled = append(j.handled, child)
		default:
			j.failedChildren, entry.forgotten = append(j.failedChildren, child), true
		}
	}
}

// step returns the rest of the name of a step that begins with a prefix.
func (e *journalEntry) step(prefix string) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(e.Name, prefix)
	return rest, ok && e.event.EventType == rules.EventStep
}

// reopenQuestion has a question sent again if its time is over without an answer. It keeps its
// number, so links that were sent still fit.
func (j *journal) reopenQuestion(asked *journalEntry, nowMs uint64) {
	number, isQuestion := asked.step(rules.AskedStep)
	if !isQuestion {
		return
	}
	closing := slices.IndexFunc(j.entries, func(e journalEntry) bool { return e.event.ReplayKey == rules.AnswerKey+number })
	var closed struct{ Answer json.RawMessage }
	if closing < 0 {
		untilMs, _ := strconv.ParseUint(string(asked.Value), 10, 64)
		asked.forgotten = untilMs <= nowMs
	} else if j.entries[closing].forgotten || json.Unmarshal(j.entries[closing].Value, &closed) == nil && closed.Answer == nil {
		asked.forgotten, j.entries[closing].forgotten = true, true
	}
}

// label is the name that the handler gave to a step, question or signal, or the type of another
// event. It is empty for the further events of a question.
func (e *journalEntry) label() string {
	switch _, asked := e.step(rules.AskedStep); {
	case asked || strings.HasPrefix(e.event.ReplayKey, rules.AnswerKey):
		return ""
	case e.Name == "":
		return e.event.EventType
	}
	return strings.TrimPrefix(e.Name, rules.QuestionStep)
}

// labels returns the first labels of the forgotten or of the kept entries, each once.
func (j *journal) labels(forgotten bool) (labels []string) {
	for i := range j.entries {
		label := rules.CutText(j.entries[i].label(), registry.MaxReplayKeyBytes)
		if j.entries[i].forgotten == forgotten && label != "" && len(labels) < registry.MaxPreviewed && !slices.Contains(labels, label) {
			labels = append(labels, label)
		}
	}
	return labels
}
