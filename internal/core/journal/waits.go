package journal

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// MaxQuestionNumber is the greatest integer that JavaScript reads exactly.
const MaxQuestionNumber = 1<<53 - 1

// PreviousLease returns the lease of the attempt before the current one. It is zero for the first.
func PreviousLease(job *registry.ProcessRecord) (lease registry.PastLease) {
	if past := job.Runs.PastLeases; len(past) > 0 {
		lease = past[len(past)-1]
	}
	return lease
}

// LastSignalMs returns when the latest signal or answer arrived, or 0.
func (j *Journal) LastSignalMs() uint64 { return j.lastSignalMs }

// Warning returns the note that shows a problem on the job.
func Warning(code, message string) *Entry {
	return &Entry{Kind: KindWarning, Error: &Error{Code: Truncate(code), Message: Truncate(message)}}
}

// KeepsDeadline reports whether a round of a question has the deadline of the round before it. A
// continue gives a question whose time ran out in the previous generation a new one.
func KeepsDeadline(job *registry.ProcessRecord, round uint64, previousMs int64) bool {
	return round > 1 && previousMs > int64(job.CreatedAtMs)
}

// LastRound returns the latest round of a question, or nil.
func (j *Journal) LastRound(path Path) (last *Entry) {
	for next := j.Round(path, 1); next != nil; next = j.Round(path, last.N+1) {
		last = next
	}
	return last
}

// Readiness is when a wait became ready. Spec 9.10.
type Readiness struct {
	ReadyMs uint64
	// ReadySequence is that of the signal or answer that made it ready, or 0. Those that one command
	// stores have the same time.
	ReadySequence uint64
}

// Compare orders waits by their readiness. Within a millisecond, signals and answers come first.
func (r Readiness) Compare(other Readiness) int {
	const last = math.MaxUint64
	return cmp.Or(cmp.Compare(r.ReadyMs, other.ReadyMs), cmp.Compare(cmp.Or(r.ReadySequence, last), cmp.Or(other.ReadySequence, last)))
}

// Before reports whether r is earlier than other.
func (r Readiness) Before(other Readiness) bool { return r.Compare(other) < 0 }

// Arrival returns the readiness of a wait that takes this signal or answer.
func (e *Entry) Arrival() Readiness { return Readiness{ReadyMs: e.AtMs, ReadySequence: e.Sequence} }

// Readiness returns since when the wait with this outcome had been ready.
func (j *Journal) Readiness(outcome *Entry) Readiness {
	if start := j.Start(outcome.Path); start != nil && outcome.Kind == KindFired {
		return Readiness{ReadyMs: start.DueMs()}
	}
	if taken := j.Taken(outcome); taken != nil {
		return taken.Arrival()
	}
	return Readiness{ReadyMs: cmp.Or(outcome.EndedMs, outcome.AtMs)}
}

// OpenQuestion is a question that can be answered.
type OpenQuestion struct {
	Name   string
	Number uint64
	// DeadlineMs is 0 while the question is being sent.
	DeadlineMs uint64
}

// OpenQuestions is [Journal.OpenQuestions] for all events of a job.
func OpenQuestions(events []registry.ProcessEvent) []OpenQuestion {
	if !slices.ContainsFunc(events, func(e registry.ProcessEvent) bool { return rules.MayAsk(&e) }) {
		return nil
	}
	return Load(events).OpenQuestions()
}

func (e *Entry) opensQuestion() bool {
	return e.Kind == KindQuestion || e.Kind == KindCounted && strings.HasPrefix(e.Name, rules.QuestionStep)
}

// OpenQuestions returns the questions that are neither closed nor given up, oldest first.
func (j *Journal) OpenQuestions() (open []OpenQuestion) {
	for _, e := range j.asked {
		q, deadline := OpenQuestion{Name: e.Path.String(), Number: e.Number()}, (*Entry)(nil)
		switch {
		case e.Kind == KindCounted:
			q.Name, deadline = strings.TrimPrefix(e.Name, rules.QuestionStep), j.counted[numbered{rules.AskedStep + string(e.Value), 1}]
		case j.finished(e.Path):
			continue
		default:
			deadline = j.Outcome(e.Path.Child(rules.SendStep(e.N)))
		}
		if deadline != nil {
			q.DeadlineMs = deadline.Number()
		}
		if deadline == nil || !deadline.Failure() {
			open = append(open, q)
		}
	}
	return open
}

// finished reports whether a path, or a step around it, has an outcome.
func (j *Journal) finished(path Path) bool {
	for ; path != ""; path = path.Parent() {
		if j.Outcome(path) != nil {
			return true
		}
	}
	return false
}

// Load indexes the entries in all events of a job.
func Load(events []registry.ProcessEvent) *Journal {
	j := New()
	for i := range events {
		j.Extend(&events[i])
	}
	return j
}

// Taken returns the signal or closing that the outcome of a wait refers to, or nil.
func (j *Journal) Taken(outcome *Entry) *Entry {
	switch outcome.Kind {
	case KindReceived:
		return j.Signal(outcome.Signal, outcome.Ordinal)
	case KindAnswered:
		return j.closings[outcome.Question]
	}
	return nil
}

// Sent returns the value of a signal, or the answer in a closing.
func (e *Entry) Sent() registry.JSON {
	if e.Kind == KindClosing {
		return e.Answer()
	}
	return e.Value
}

// FirstNames returns as many of the names of steps as a warning shows, in order and each once.
func FirstNames(names []string) []string {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	return names[:min(len(names), registry.MaxPreviewed)]
}
