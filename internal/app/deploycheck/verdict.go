package deploycheck

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rehearsal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Verdict says what would become of a job with the new code.
type Verdict string

// The verdicts. docs/reference/cli.md describes them.
const (
	OK      Verdict = "ok"
	Skipped Verdict = "skipped"
	Unused  Verdict = "unused"

	Partial   Verdict = "partial"
	Unchecked Verdict = "unchecked"

	Diverges Verdict = "diverges"
	Repeats  Verdict = "repeats"
	Fails    Verdict = "fails"
	TooOld   Verdict = "too_old"
	Crashes  Verdict = "crashes"
	Hangs    Verdict = "hangs"
)

// Problems lists the verdicts that mean that the code does not fit the job.
var Problems = []Verdict{Diverges, Repeats, Fails, TooOld, Crashes, Hangs}

// IsProblem reports whether v is one of [Problems].
func (v Verdict) IsProblem() bool { return slices.Contains(Problems, v) }

// recording is a job's history, indexed.
type recording struct {
	*journal.History
	index *journal.Journal
	// calls has the entries of steps and waits, oldest first.
	calls []*journal.Entry
	// called has the calls in the handler's trace, and optional those that a replay need not make.
	called, optional map[journal.Path]bool
	// took is the longest that a run of the handler needed to reach a recorded call.
	took time.Duration
	// hasTurns means that a write has recorded calls, which need not have entries.
	hasTurns bool
}

func newRecording(h *journal.History) *recording {
	r := &recording{History: h, index: journal.New(), called: make(map[journal.Path]bool), optional: make(map[journal.Path]bool)}
	var entries []*journal.Entry
	for i := range h.Events {
		if entry := r.index.Extend(&h.Events[i]); entry != nil {
			entries = append(entries, entry)
		}
	}
	for _, entry := range entries {
		if entry.Path != "" && !journal.IsNote(&h.Events[entry.Sequence-1]) {
			r.calls = append(r.calls, entry)
		}
		r.hasTurns = r.hasTurns || entry.EndsWrite()
		if entry.Kind == journal.KindInterrupted {
			r.optional[entry.Path] = true
		}
		for _, event := range entry.Events(journal.LastContinue(&h.Record), func() *journal.Journal { return r.index }) {
			r.noteEvent(event)
		}
	}
	return r
}

func (r *recording) noteEvent(event journal.Event) {
	if event.Step != "" {
		return
	}
	r.took = max(r.took, time.Duration(event.AtMs)*time.Millisecond)
	switch event.Type {
	case journal.Called:
		r.called[event.Path] = true
	case journal.GaveUp, journal.Waived, journal.Left:
		r.optional[event.Path] = true
	}
}

// isReplayed reports whether a worker would replay anything of an unfinished job.
func (r *recording) isReplayed() bool {
	job := &r.Record
	recorded := len(r.calls) > 0 || len(r.called) > 0 || r.hasTurns
	return recorded && !job.Status.State.Terminal() && !jobs.AtMostOnce(job) && !jobs.StopOf(job).Immediate(job)
}

func (r *recording) canceled() bool { return rehearsal.Reopened(r.Record).Runs.Cancellation != nil }

// cleansUp tells the cleanup of a canceled job from a cleanup block on its successful path.
func (r *recording) cleansUp(e *journal.Entry) bool {
	return e.Cleanup && e.AtMs >= r.Record.Runs.Cancellation.AtMs
}

// judge returns the verdict on a replay, and its reason.
func (r *recording) judge(seen *rehearsal.Observation) (Verdict, string) {
	if seen.Failure == nil && !seen.Stopped && !seen.Returned {
		return Unchecked, "the worker ended the replay early"
	}
	open := r.unfinishedSteps(seen.Pending)
	missed := r.missedCalls(seen.Unreached, open)
	if verdict, reason := r.judgeFailure(seen.Failure, missed); verdict != "" {
		return verdict, reason
	}
	required := missed
	if r.canceled() { // a canceled handler may go straight to its cleanup
		required = slices.DeleteFunc(slices.Clone(missed), func(e *journal.Entry) bool { return !r.cleansUp(e) })
	}
	if !rules.Strict(&r.Record) { // and a lenient one is canceled from the start
		missed = required
	}
	added := slices.DeleteFunc(slices.Clone(seen.Pending), func(path journal.Path) bool { return r.knows(path) || slices.Contains(open, path) })
	const advice = "it was renamed or added, so restore the name, or branch on the handler's version"
	switch {
	case len(added) > 0 && len(required) > 0:
		return Repeats, fmt.Sprintf("%s would run before the handler reaches the recorded %s: %s", list(added), list(pathsOf(required)), advice)
	case len(added) > 0 && r.Record.Status.State == registry.StateCompleted && !seen.Returned:
		return Repeats, fmt.Sprintf("%s would run, although the job has completed without it: %s", list(added), advice)
	case seen.Renamed != "":
		return Partial, seen.Renamed
	case len(open) > 0:
		return Partial, fmt.Sprintf("the calls inside the unfinished step %s were not checked, because its function would have to run", list(open))
	case seen.Stopped && len(required) > 0:
		// The code after the wait has not run, so a removed step looks like one that is repeated there.
		const risk = "the code after that wait was not checked, and may repeat it under another name"
		return Partial, fmt.Sprintf("the handler waits for a call that has not finished, before it reaches the recorded %s: %s", list(pathsOf(required)), risk)
	case len(missed) > 0:
		return Unused, fmt.Sprintf("the handler does not ask for the recorded %s", list(pathsOf(missed)))
	}
	return OK, ""
}

// judgeFailure returns no verdict for an error that the deployed code has, or would have, too.
func (r *recording) judgeFailure(failure *rehearsal.Failure, missed []*journal.Entry) (Verdict, string) {
	if failure == nil {
		return "", ""
	}
	reason := failure.Code + ": " + failure.Message
	switch failure.Code {
	case rules.FailureReplayDiverged, rules.FailureJournalOutdated:
		return Diverges, failure.Message
	case rules.FailureStepChanged, rules.FailureInvalidStep, rules.FailureNotDeterministic:
		return Fails, reason
	case rules.FailureValueLost, rules.FailureReplayRestarted:
		return Unchecked, reason
	}
	if strings.Contains(failure.Message, rules.CheckRejection) {
		return Unchecked, "the handler uses the cluster outside of a step: " + failure.Message
	}
	if r.canceled() && !slices.ContainsFunc(missed, r.cleansUp) && failure.Code != rules.FailurePanic {
		return "", ""
	}
	passesOnRecordedFailure := len(failure.Causes) > 0 && r.Record.Status.State != registry.StateCompleted
	if len(missed) == 0 && (failure.Snooze || passesOnRecordedFailure || failure.Code == rules.FailureCode(&r.Record)) {
		return "", ""
	}
	return Fails, reason
}

// knows reports whether the job has made a call, or would make it with the deployed code too.
func (r *recording) knows(path journal.Path) bool {
	// The library's own names, such as that of a select, follow from the calls that they refer to.
	return r.index.Has(path) || r.called[path] || r.optional[path] || r.isInternal(path)
}

func (r *recording) isInternal(path journal.Path) bool {
	return strings.HasPrefix(path.Name(), "work.") || r.index.Round(path.Parent(), 1) != nil
}

// unfinishedSteps returns the pending steps that have recorded calls inside.
func (r *recording) unfinishedSteps(pending []journal.Path) []journal.Path {
	return slices.DeleteFunc(slices.Clone(pending), func(path journal.Path) bool {
		isWait := r.index.Round(path, 1) != nil || r.index.Start(path) != nil
		return isWait || !r.index.HasInnerCalls(path)
	})
}

// missedCalls returns the entries of the unreached calls that the replay should have made.
func (r *recording) missedCalls(unreached, open []journal.Path) (missed []*journal.Entry) {
	paths := make(map[journal.Path]bool, len(unreached))
	for _, path := range unreached {
		paths[path] = !r.optional[path] && !r.isInternal(path)
		// The calls inside a step are made only if its function runs. A step that is missed stands for them.
		for scope := path.Parent(); scope != ""; scope = scope.Parent() {
			if r.index.Has(scope) || r.called[scope] || slices.Contains(open, scope) {
				paths[path] = false
			}
		}
	}
	for _, entry := range r.calls {
		if paths[entry.Path] {
			missed = append(missed, entry)
		}
	}
	return missed
}

func pathsOf(entries []*journal.Entry) (paths []journal.Path) {
	for _, entry := range entries {
		paths = append(paths, entry.Path)
	}
	return paths
}

// list names the first few calls.
func list(paths []journal.Path) string {
	const most = 3
	var names []string
	seen := make(map[journal.Path]bool)
	for _, path := range paths {
		if !seen[path] && len(names) < most {
			names = append(names, fmt.Sprintf("%q", path.String()))
		}
		seen[path] = true
	}
	if len(seen) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), len(seen)-most)
	}
	return strings.Join(names, ", ")
}
