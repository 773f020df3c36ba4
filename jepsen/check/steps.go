package check

import (
	"encoding/json"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/work"
)

// stepRun is a run of a step's function with the attempt that made it.
type stepRun struct {
	history.StepRun
	by *history.Attempt
}

// stepModel checks the named steps and waits of one job. Spec 9.3.
//
// Every outcome names the run that produced it. That run recorded it under its own lease, so all
// later attempts find it: in the order of fencing tokens, it must be the step's last run. This also
// holds for a handler that has lost its lease, whenever it runs a step or reads an outcome.
//
// The exception is a failure with history.ProviderDown. It ends the job, and a continue discards it,
// so it binds only its own generation.
type stepModel struct {
	*workers
	job *history.Job
	// runs has the runs of each step in order, and first the first outcome that a handler got.
	runs  map[string][]stepRun
	first map[string]history.StepOutcome
	// recorded has the outcomes in the job's final journal.
	recorded []history.StepOutcome
}

func (w *workers) checkSteps(j *history.Job, attempts []history.Attempt) {
	m := &stepModel{workers: w, job: j, runs: make(map[string][]stepRun), first: make(map[string]history.StepOutcome), recorded: recordedOutcomes(j)}
	for i, a := range attempts {
		for _, run := range a.Runs {
			m.addRun(stepRun{run, &attempts[i]})
		}
	}
	for _, a := range attempts {
		for _, got := range a.Outcomes {
			m.checkOutcome(got, a)
		}
	}
}

// recordedOutcomes reads the results and failures of steps. It does not use package journal, which
// is under test.
func recordedOutcomes(j *history.Job) (outcomes []history.StepOutcome) {
	for _, e := range j.Events {
		var entry struct {
			Name, Kind string
			Value      history.StepResult
			Error      struct{ Code, Message string }
		}
		switch err := json.Unmarshal(e.Payload, &entry); {
		case err != nil || e.EventType != work.EventStep:
		case entry.Kind == "result":
			outcomes = append(outcomes, history.StepOutcome{Step: entry.Name, Run: entry.Value.Run})
		case entry.Kind == "failure":
			outcomes = append(outcomes, history.StepOutcome{Step: entry.Name, Run: entry.Error.Message, Code: entry.Error.Code})
		}
	}
	return outcomes
}

// addRun checks the idempotency key of a run. The workload never continues a job with from and
// never restarts one, so no key may change.
func (m *stepModel) addRun(run stepRun) {
	if runs := m.runs[run.Step]; len(runs) > 0 && runs[len(runs)-1].Key != run.Key {
		m.violated(KeysAreStable, run.by.BeganNs, "%s: %+v came after %+v; %+v", m.job.ID, run.StepRun, runs[len(runs)-1].StepRun, *run.by)
	}
	owner := [2]string{m.job.ID, run.Step}
	if other, used := m.keyOwners[run.Key]; used && other != owner {
		m.violated(KeysAreStable, run.by.BeganNs, "%q and %q both have the key %s", owner, other, run.Key)
	}
	m.keyOwners[run.Key], m.runs[run.Step] = owner, append(m.runs[run.Step], run)
}

// checkOutcome checks an outcome that an attempt got.
func (m *stepModel) checkOutcome(got history.StepOutcome, a history.Attempt) {
	atNs := max(a.HeldNs, a.ReturnNs)
	if got.Code == history.ProviderDown {
		if run := m.checkRun(got, atNs); run != nil && run.by.Life < a.Life {
			m.violated(CausesRunAgain, atNs, "%+v got a failure from generation %d: %+v", a, run.by.Life, got)
		}
		return
	}
	if first, known := m.first[got.Step]; known {
		if got != first {
			m.violated(StepsAreKept, atNs, "%+v got %+v, and an earlier call got %+v", a, got, first)
		}
		return
	}
	m.first[got.Step] = got
	if got.Run == "" && len(m.runs[got.Step]) == 0 {
		return // a wait
	}
	if m.checkRun(got, atNs) != nil && m.job.Record != nil && count(m.recorded, got) != 1 {
		m.violated(StepsAreKept, atNs, "%+v got %+v, and the journal has %+v", a, got, m.recorded)
	}
}

// checkRun checks that an outcome comes from the last run of its step, and returns that run or nil.
func (m *stepModel) checkRun(got history.StepOutcome, atNs int64) *stepRun {
	runs := m.runs[got.Step]
	i := slices.IndexFunc(runs, func(run stepRun) bool { return run.ID == got.Run && run.Code == got.Code })
	if i < 0 {
		m.violated(StepsAreKept, atNs, "%s: no execution of the step produced %+v", m.job.ID, got)
		return nil
	}
	if i+1 < len(runs) {
		if next := runs[i+1]; got.Code != history.ProviderDown || next.by.Life == runs[i].by.Life {
			m.violated(StepsAreKept, next.by.BeganNs, "step %q ran again after its outcome %+v: %+v", got.Step, got, *next.by)
			return nil
		}
	}
	return &runs[i]
}
