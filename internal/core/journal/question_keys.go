package journal

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides the same as [Journal.OpenQuestions], but by replay keys, for an index that cannot afford
// to parse whole journals. Spec 16.3.

// Round is one sending of a question.
type Round struct {
	Name   string
	Number uint64
	// Path is empty for a question of the deprecated Ask.
	Path Path
	n    uint64
}

// EventFinder returns the event of a job that has a replay key, or nil.
type EventFinder func(replayKey string) *registry.ProcessEvent

// RoundOf returns the round that an event opens.
func RoundOf(event *registry.ProcessEvent) (_ Round, opens bool) {
	if event.EventType != rules.EventStep || !MayAsk(event) {
		return Round{}, false
	}
	switch e := Parse(event); {
	case e == nil || e.place == "" || e.place == keyNote || !e.opensQuestion():
		return Round{}, false
	case e.Kind == KindCounted:
		return Round{Name: strings.TrimPrefix(e.Name, rules.QuestionStep), Number: e.Number()}, true
	default:
		return Round{Name: e.Path.String(), Number: e.Number(), Path: e.Path, n: e.N}, true
	}
}

// Open reports whether the round is neither closed nor given up.
func (r *Round) Open(find EventFinder) bool {
	if find(fmt.Sprint(rules.AnswerKey, r.Number)) != nil {
		return false
	}
	for path := r.Path; path != ""; path = path.Parent() {
		if find.outcome(path) != nil {
			return false
		}
	}
	sent := r.sent(find)
	return sent == nil || !sent.Failure()
}

// DeadlineMs is 0 while the round is being sent.
func (r *Round) DeadlineMs(find EventFinder) uint64 {
	if sent := r.sent(find); sent != nil {
		return sent.Number()
	}
	return 0
}

// First returns the event of the question's first round, which has its prompt, or nil.
func (r *Round) First(find EventFinder) *registry.ProcessEvent {
	return find(keyQuestion + "1:" + string(r.Path))
}

// sent returns the outcome of the step that sends the round, or nil.
func (r *Round) sent(find EventFinder) *Entry {
	var event *registry.ProcessEvent
	if r.Path == "" {
		event = find.step(CountedKey(fmt.Sprint(rules.AskedStep, r.Number), 1))
	} else {
		event = find.outcome(r.Path.Child(SendStep(r.n)))
	}
	if event == nil {
		return nil
	}
	return Parse(event)
}

func (find EventFinder) outcome(path Path) *registry.ProcessEvent {
	if result := find.step(ResultKey(path)); result != nil {
		return result
	}
	return find.step(keyOutcome + string(path))
}

func (find EventFinder) step(replayKey string) *registry.ProcessEvent {
	if event := find(replayKey); event != nil && event.EventType == rules.EventStep {
		return event
	}
	return nil
}

// OutcomePath returns the path whose outcome has a replay key, or "".
func OutcomePath(replayKey string) Path {
	switch prefix, n, rest := splitKey(replayKey); {
	case prefix == keyOutcome:
		return Path(rest)
	case prefix == keyCounted && n == 1:
		return Path("").Child(rest)
	}
	return ""
}

// ClosedNumber returns the number of the question that the event with a replay key closes.
func ClosedNumber(replayKey string) (number uint64, closes bool) {
	text, closes := strings.CutPrefix(replayKey, rules.AnswerKey)
	if !closes {
		return 0, false
	}
	number, err := strconv.ParseUint(text, 10, 64)
	return number, err == nil
}
