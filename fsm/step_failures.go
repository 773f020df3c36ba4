package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// StepEffect is what an appended event changes in the failing steps and warnings of a record.
// The leader derives it from the job's journal and cuts its texts, so the journal's rules can
// change without a new format. Spec 9.8.
type StepEffect struct {
	// Failing replaces the listed failure of its step, or is added. Apply sets its time.
	Failing *registry.StepFailure `codec:"1,omitempty"`
	// Settled are the exact names of the steps that are no longer failing.
	Settled []string `codec:"2,omitempty"`
	Warning string   `codec:"3,omitempty"`
	// FailedChild is the child whose failure the event records. The event is rejected if that child
	// has been continued in the meantime.
	FailedChild string `codec:"4,omitempty"`
	// RequiresHints means that a worker which ignores the event's hints would replay a wrong value.
	RequiresHints bool `codec:"5,omitempty,format=4"`
	// Settlement counts only if the event is fenced.
	Settlement *Settlement `codec:"6,omitempty,format=4"`
}

// applyEffect copies the lists that it changes, because older versions of the process and records
// that were read share them.
func (s *state) applyEffect(p *process, effect *StepEffect) {
	runs := p.runs()
	failing, warnings := runs.FailingSteps, runs.Warnings
	if len(effect.Settled) > 0 {
		failing = withoutSteps(failing, effect.Settled...)
	}
	if effect.Failing != nil && !p.ended() {
		failure := *effect.Failing
		failure.AtMs = s.ClockMs
		failing = appendNewest(withoutSteps(failing, failure.Step), failure, registry.MaxFailingSteps)
	}
	if effect.Warning != "" {
		warnings = appendNewest(warnings, effect.Warning, registry.MaxWarnings)
	}
	p.setStepFacts(failing, warnings)
	p.requiresHints = p.requiresHints || effect.RequiresHints
}

// withoutSteps returns nil for an empty list, which is also what a restore makes of one.
func withoutSteps(failing []registry.StepFailure, steps ...string) (rest []registry.StepFailure) {
	for _, failure := range failing {
		if !slices.Contains(steps, failure.Step) {
			rest = append(rest, failure)
		}
	}
	return rest
}

// appendNewest returns a new list with at most limit items.
func appendNewest[T any](list []T, item T, limit int) []T {
	return slices.Concat(list[max(0, len(list)+1-limit):], []T{item})
}

// setStepFacts replaces both lists and keeps the memory estimate in step with them.
func (p *process) setStepFacts(failing []registry.StepFailure, warnings []string) {
	runs := p.runs()
	p.bytes -= stepFactsSize(&runs)
	runs.FailingSteps, runs.Warnings = failing, warnings
	p.bytes += stepFactsSize(&runs)
	p.setRuns(runs)
}

// stepFactsSize estimates the bytes of both lists, in memory and on the wire. It is part of
// recordSize, so it changes with a format only.
func stepFactsSize(runs *registry.ProcessRuns) (size int) {
	for i := range runs.FailingSteps {
		failure := &runs.FailingSteps[i]
		size += 64 + len(failure.Step) + len(failure.Code) + len(failure.Message)
	}
	for _, warning := range runs.Warnings {
		size += 16 + len(warning)
	}
	return size
}

// FailingSteps returns the failing steps of a process, which must not be changed.
func (m *Machine) FailingSteps(id string) (failing []registry.StepFailure) {
	m.Read(func(v View) {
		if p, ok := v.state.processes.Get(id); ok && p.ran != nil {
			failing = p.ran.FailingSteps
		}
	})
	return failing
}
