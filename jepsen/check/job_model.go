package check

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/work"
)

// jobModel is the model of one job of package work. It goes through the attempts in the order of
// their fencing tokens, through all its lives, and knows the steps that later ones must not do again.
//
// Only smaller tokens bind an attempt: its log was read after its own lease was
// granted, and nothing is stored under an earlier lease after that. A handler that
// goes on after it has lost its lease may still read what later ones have stored.
type jobModel struct {
	*workers
	job  *history.Job
	plan history.Plan
	// got are the results of the acts that some attempt has got.
	got map[int]string
	// kept are the acts whose side effect an attempt has done, and stored its result.
	kept map[int]bool
	// steps and signals are the values in the log, nil if that is not known.
	steps, signals []string
}

// judge judges one job.
func (w *workers) judge(j *history.Job) {
	m := &jobModel{workers: w, job: j, got: make(map[int]string), kept: make(map[int]bool)}
	attempts := w.attempts[j.ID]
	if j.Record != nil {
		if err := json.Unmarshal(j.Record.Input.Metadata, &m.plan); err != nil {
			w.violated(JobsEndOnce, 0, "%s has the invalid input %s", j.ID, j.Record.Input.Metadata)
			return
		}
		m.readLog()
		w.judgeLeases(j.Record.Runs, attempts)
		w.checkFailureCount(j)
		w.judgeEnd(j, m.plan, attempts)
	}
	for i, a := range attempts {
		if i > 0 {
			m.follows(attempts[i-1], a)
		}
		m.acts(a)
	}
	w.checkSteps(j, attempts)
}

// readLog reads the results of steps and the signals that the plan has stored in the
// log: these are texts. Values that package work stores for itself are not.
func (m *jobModel) readLog() {
	m.steps, m.signals = []string{}, []string{}
	for _, e := range m.job.Events {
		var payload struct{ Value any }
		_ = json.Unmarshal(e.Payload, &payload)
		value, isText := payload.Value.(string)
		switch {
		case !isText:
		case e.EventType == work.EventStep:
			m.steps = append(m.steps, value)
		case e.EventType == work.EventSignal:
			m.signals = append(m.signals, value)
		}
	}
}

// follows judges when an attempt begins after the one before.
func (m *jobModel) follows(before, a history.Attempt) {
	if a.BeganNs <= before.HeldNs {
		m.violated(OneAttempt, a.BeganNs, "%+v still held the lease when %+v started", before, a)
	}
	if a.Life == before.Life && a.Number <= before.Number {
		m.violated(AttemptsCount, a.BeganNs, "%+v started after %+v", a, before)
	}
	if passed := ms(a.BeganNs - before.ReturnNs); m.undisturbed(before.Worker) && passed < float64(before.AfterMs-roundingMs) {
		m.violated(NoEarlyRetry, a.BeganNs, "%+v started %.0f ms after %+v", a, passed, before)
	}
}

// acts judges what an attempt did and got.
func (m *jobModel) acts(a history.Attempt) {
	if m.plan.Unseen {
		m.violated(UnseenStays, a.BeganNs, "%+v", a)
	}
	for _, e := range a.Effects {
		// A handler that lost its lease may have got what this attempt stored.
		if got, known := m.got[e.Act]; m.kept[e.Act] || known && m.plan.Does(e.Act, history.Step) && got != e.Value {
			m.violated(StepsAreKept, a.ReturnNs, "action %d was rerun by %+v", e.Act, a)
		}
	}
	for _, e := range a.Effects {
		if e.Act < len(a.Got) || e.Act == len(a.Got) && a.Return == history.Waiting {
			m.kept[e.Act] = true
		}
	}
	for i, got := range a.Got {
		if first, known := m.got[i]; !known {
			m.got[i] = got
			m.isRight(i, got, a)
		} else if first != got {
			m.violated(StepsAreKept, a.ReturnNs, "%+v got a different result for action %d than an earlier attempt, which got %q", a, i, first)
		}
	}
}

// isRight judges the result of an act that an attempt was the first to get.
func (m *jobModel) isRight(i int, got string, a history.Attempt) {
	switch {
	case m.plan.Does(i, history.Step):
		if stored := count(m.steps, got); stored != 1 || !slices.Contains(m.effects(i), got) {
			m.violated(StepsAreKept, a.ReturnNs, "action %d has the result %q, which is in the log %d times; its side effects: %q; %+v", i, got, stored, m.effects(i), a)
		}
	case m.plan.Does(i, history.WaitFor), m.plan.Does(i, history.SignalBranch):
		if n := count(m.plan.Acts[:i], history.WaitFor) + count(m.plan.Acts[:i], history.SignalBranch); n >= len(m.signals) || got != m.signals[n] {
			m.violated(SignalsArrive, a.ReturnNs, "action %d got %q; the signals were %q; %+v", i, got, m.signals, a)
		}
	case m.plan.Does(i, history.Question):
		m.isAnswer(i, got, a)
	case m.plan.Does(i, history.Children):
		var values []string
		for _, id := range history.ChildrenOf(m.job.ID, i) {
			if child := m.jobs[id]; child != nil && child.Record != nil && child.Record.Status.AwaitOutput != nil {
				values = append(values, string(child.Record.Status.AwaitOutput.Value))
			}
		}
		if got != fmt.Sprint(values) {
			m.violated(ChildrenAwaited, a.ReturnNs, "action %d got %s, but the child jobs returned %s; %+v", i, got, values, a)
		}
	}
}

// isAnswer judges the answer to a question, which is empty if nobody gave one in time.
func (m *jobModel) isAnswer(i int, got string, a history.Attempt) {
	numbers := slices.Compact(slices.Sorted(slices.Values(m.effects(i))))
	var clicks []history.Click
	for _, c := range m.clicks[m.job.ID] {
		if number, _, _ := strings.Cut(c.Value, "/"); slices.Contains(numbers, number) {
			clicks = append(clicks, c)
		}
	}
	accepted := slices.ContainsFunc(clicks, func(c history.Click) bool { return c.Outcome == history.OK && c.Value != got })
	given := got == "" || slices.ContainsFunc(clicks, func(c history.Click) bool { return c.Outcome != history.Refused && c.Value == got })
	if len(numbers) != 1 || accepted || !given {
		m.violated(AnswersArrive, a.ReturnNs, "action %d asked question %q and got %q; these answers were given to it: %+v; %+v", i, numbers, got, clicks, a)
	}
}

// effects are the values of the side effects that an act has had.
func (m *jobModel) effects(act int) (values []string) {
	for _, a := range m.attempts[m.job.ID] {
		for _, e := range a.Effects {
			if e.Act == act {
				values = append(values, e.Value)
			}
		}
	}
	return values
}

func count[T comparable](all []T, one T) (n int) {
	for _, each := range all {
		if each == one {
			n++
		}
	}
	return n
}
