package rules

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file tells which questions are open by replay keys, for an index that cannot afford to parse whole
// journals. Package journal comes to the same result. Spec 16.3.

const (
	// ApproversFormat is the first storage format in which a question can name its approvers.
	ApproversFormat = 5
	// MaxApprovers limits the approvers of a question.
	MaxApprovers = 32
)

// Round is one sending of a question.
type Round struct {
	Name   string
	Number uint64
	// Path is empty for a question of the deprecated Ask.
	Path string
	n    uint64
}

// EventFinder returns the event of a job that has a replay key, or nil.
type EventFinder func(replayKey string) *registry.ProcessEvent

// MayAsk is false for an event that opens no question. Most jobs ask none, and their results need not
// be parsed to find that out.
func MayAsk(event *registry.ProcessEvent) bool {
	return event.EventType == EventStep && strings.Contains(event.ReplayKey, strings.TrimSpace(QuestionStep))
}

// RoundOf returns the round that an event opens.
func RoundOf(event *registry.ProcessEvent) (_ Round, opens bool) {
	if !MayAsk(event) {
		return Round{}, false
	}
	if n, path := cutNumbered(event.ReplayKey, QuestionKey); n > 0 {
		return Round{Name: UnescapePath(path), Number: numberIn(event), Path: path, n: n}, true
	}
	_, step := cutNumbered(event.ReplayKey, CountedKey)
	name, opens := strings.CutPrefix(step, QuestionStep)
	if !opens {
		return Round{}, false
	}
	return Round{Name: name, Number: numberIn(event)}, true
}

// cutNumbered splits a key of the form PREFIX:N:REST. It returns zero values for another key.
func cutNumbered(replayKey, prefix string) (n uint64, rest string) {
	rest, hasPrefix := strings.CutPrefix(replayKey, prefix)
	digits, rest, hasRest := strings.Cut(rest, ":")
	if !hasPrefix || !hasRest {
		return 0, ""
	}
	if n, err := strconv.ParseUint(digits, 10, 64); err == nil && n > 0 {
		return n, rest
	}
	return 0, ""
}

func numberIn(entry *registry.ProcessEvent) uint64 {
	number, _ := strconv.ParseUint(string(jsontext.Child(entry.Payload, "value")), 10, 64)
	return number
}

// Open reports whether the round is neither closed nor given up.
func (r *Round) Open(find EventFinder) bool {
	if find(fmt.Sprint(AnswerKey, r.Number)) != nil {
		return false
	}
	for path := r.Path; path != ""; path = ParentPath(path) {
		if find.outcome(path) != nil {
			return false
		}
	}
	sent := r.sent(find)
	return sent == nil || jsontext.Child(sent.Payload, "error") == nil
}

// EndedBy reports whether an event closes the round or gives it up.
func (r *Round) EndedBy(event *registry.ProcessEvent) bool {
	return !r.Open(func(replayKey string) *registry.ProcessEvent {
		if replayKey != event.ReplayKey {
			return nil
		}
		return event
	})
}

// Describe fills in what a question has from its entries.
func (r *Round) Describe(find EventFinder, q *registry.OpenQuestion) {
	q.Name, q.Number = r.Name, r.Number
	if sent := r.sent(find); sent != nil {
		q.DeadlineMs = numberIn(sent)
	}
	q.Approvers = r.Approvers(find)
	prompt := find.prompt(r.Path, 1)
	q.Title, _ = jsontext.Unquote(jsontext.Child(prompt, "title"))
	q.Payload = jsontext.Child(prompt, "payload")
	if r.n > 1 {
		if own := find.prompt(r.Path, r.n); own != nil {
			prompt = own
		}
	}
	q.Schema = jsontext.Child(prompt, "schema")
	q.Validated = string(jsontext.Child(prompt, "validated")) == "true"
}

// Approvers returns the only callers that may answer, or nil. A round that names none inherits them.
func (r *Round) Approvers(find EventFinder) []string {
	for n := r.n; ; n-- {
		event := find(fmt.Sprint(QuestionKey, n, ":", r.Path))
		if names := ApproversIn(event); names != nil || event == nil || n <= 1 {
			return names
		}
	}
}

// ErrNoApprovers is the error for a session token that answers a question without approvers. Such a
// token belongs to an end user, who could otherwise approve their own request.
func ErrNoApprovers(processID, caller string) *registry.Error {
	return registry.Errorf(registry.CodePermissionDenied, registry.Fields{ProcessID: processID, Field: "approvers"},
		"a session token answers only questions whose approvers name it: in the code of job `%s`, add %s to the question's approvers, or let your server answer", processID, caller)
}

// ApproversIn returns the approvers in the prompt of an event, which may be nil.
func ApproversIn(event *registry.ProcessEvent) (names []string) {
	if event == nil || !MayAsk(event) {
		return nil
	}
	list := jsontext.Child(jsontext.Child(event.Payload, "prompt"), "approvers")
	for i := range MaxApprovers {
		item := jsontext.Child(list, strconv.Itoa(i))
		if item == nil {
			break
		}
		name, _ := jsontext.Unquote(item)
		names = append(names, name)
	}
	return names
}

// DeadlineMs returns from when an answer is late, or 0 if that is not known yet. While a later round is
// being sent, it already has the deadline of the round before, unless that preceded the job's generation.
func (r *Round) DeadlineMs(find EventFinder, createdAtMs uint64) uint64 {
	if sent := r.sent(find); sent != nil {
		return numberIn(sent)
	}
	if r.n > 1 {
		if previous := find.outcome(r.Path + "/" + SendStep(r.n-1)); previous != nil && numberIn(previous) > createdAtMs {
			return numberIn(previous)
		}
	}
	return 0
}

// Expired reports whether a question's deadline is known and has passed.
func Expired(deadlineMs, nowMs uint64) bool { return deadlineMs != 0 && nowMs >= deadlineMs }

// prompt returns the JSON of the prompt of a round, or nil.
func (find EventFinder) prompt(path string, round uint64) []byte {
	if event := find.step(fmt.Sprint(QuestionKey, round, ":", path)); event != nil {
		return jsontext.Child(event.Payload, "prompt")
	}
	return nil
}

// sent returns the outcome of the step that sends the round, or nil.
func (r *Round) sent(find EventFinder) *registry.ProcessEvent {
	if r.Path == "" {
		return find.step(fmt.Sprintf("%s1:%s%d", CountedKey, AskedStep, r.Number))
	}
	return find.outcome(r.Path + "/" + SendStep(r.n))
}

// SendStep returns the name of the step that sends a round of a question.
func SendStep(round uint64) string {
	if round == 1 {
		return "send"
	}
	return fmt.Sprint("send ", round)
}

func (find EventFinder) outcome(path string) *registry.ProcessEvent {
	if outcome := find.step(OutcomeKey + path); outcome != nil || ParentPath(path) != "" {
		return outcome
	}
	return find.step(CountedKey + "1:" + UnescapePath(path))
}

func (find EventFinder) step(replayKey string) *registry.ProcessEvent {
	if event := find(replayKey); event != nil && event.EventType == EventStep {
		return event
	}
	return nil
}

// OutcomePath returns the path whose outcome has a replay key, or "".
func OutcomePath(replayKey string) string {
	if path, ok := strings.CutPrefix(replayKey, OutcomeKey); ok {
		return path
	}
	if n, name := cutNumbered(replayKey, CountedKey); n == 1 {
		return EscapeName(name)
	}
	return ""
}

// ClosedNumber returns the number of the question that the event with a replay key closes.
func ClosedNumber(replayKey string) (number uint64, closes bool) {
	return numberAfter(replayKey, AnswerKey)
}

// SentNumber returns the number of the deprecated Ask whose sending has a replay key.
func SentNumber(replayKey string) (number uint64, sends bool) {
	return numberAfter(replayKey, CountedKey+"1:"+AskedStep)
}

func numberAfter(replayKey, prefix string) (number uint64, found bool) {
	digits, found := strings.CutPrefix(replayKey, prefix)
	if !found {
		return 0, false
	}
	number, err := strconv.ParseUint(digits, 10, 64)
	return number, err == nil
}
