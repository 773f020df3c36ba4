package journal

import (
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides whether the journal of a plain job that has no turns, as workers up to 0.7.0 wrote it,
// can be replayed exactly. Such a journal does not say in which order branches have reacted. Spec 21.5.

// maxAdoptedBytes bounds the paths that one turns entry has to list.
const maxAdoptedBytes = registry.MaxJSONBytes / 2

// Unadoptable describes what only a worker of 0.7.0 can replay, or returns "" if the job has made one
// call at a time. continued is the job's [LastContinue].
func (j *Journal) Unadoptable(continued registry.PastLife) string {
	listedBytes := 0
	for _, e := range j.steps {
		if reason := j.unadoptableEntry(e); reason != "" {
			return reason
		}
		listedBytes += len(e.Path) + len(`"",`)
	}
	for _, e := range j.traced {
		for _, event := range e.Events(continued, func() *Journal { return j }) {
			if reason := event.unadoptable(); reason != "" {
				return reason
			}
		}
	}
	if listedBytes > maxAdoptedBytes {
		return "too many calls"
	}
	return ""
}

// CleanupBegunMessage is that of [rules.FailureJournalOutdated] after [Journal.HasBegunCleanup].
const CleanupBegunMessage = "an older worker has begun the job's cleanup. Keep a worker of 0.7.0 running until the job has finished"

// HasBegunCleanup reports whether a canceled job has an interrupted call. Even a lenient job is then not adopted,
// since its handler would get that error without the cancellation, and skip the cleanup.
func (j *Journal) HasBegunCleanup(job *registry.ProcessRecord) bool {
	return job.Runs.Cancellation != nil && slices.ContainsFunc(j.steps, func(e *Entry) bool { return e.Kind == KindInterrupted })
}

// OutdatedMessage returns that of [rules.FailureJournalOutdated].
func OutdatedMessage(problem string) string {
	return "the journal is from an older worker, and cannot be replayed exactly: " + problem + ". Keep a worker of 0.7.0 running until the job has finished. " +
		"If corrected code fits the journal, run `job release`. " +
		"If the order of its calls does not matter, and steps whose names have changed may run again, run `job release --lenient`"
}

func (j *Journal) unadoptableEntry(e *Entry) string {
	// Only the first success of a name has the key of a named step, and other calls must not depend on its count.
	isCounted := e.Kind == KindCounted && (e.N > 1 || len(e.Failed) > 0 || e.Overlapped)
	isDeprecatedWait := e.Name == SleepStep || strings.HasPrefix(e.Name, rules.QuestionStep) || strings.HasPrefix(e.Name, rules.AskedStep)
	switch {
	case isCounted, e.Kind == KindCounted && isDeprecatedWait, e.Kind == KindVersion:
		return fmt.Sprintf("the deprecated call %q", e.Name)
	case len(e.Used) > 0:
		return fmt.Sprintf("a deprecated call inside the step %q", e.Path)
	case e.Kind == KindInterrupted:
		return fmt.Sprintf("the interruption of %q", e.Path)
	}
	for scope := e.Path.Parent(); scope != "" && !e.HasDefaults(); scope = scope.Parent() {
		if j.Has(scope) && j.Round(scope, 1) == nil { // a question is sent by a step inside it
			return fmt.Sprintf("a call inside the step %q", scope)
		}
	}
	return ""
}

func (e Event) unadoptable() string {
	switch {
	case e.Type == Retried:
		return ""
	case e.Type == Canceled:
		return "a cleanup after its cancellation"
	case e.Step != "":
		return fmt.Sprintf("a call inside the step %q", e.Step)
	case e.Overlapped || e.Foreign:
		return fmt.Sprintf("%q beside another call", e.Path)
	case e.Type == Waived:
		return fmt.Sprintf("a replay that has skipped %q", e.Path)
	case e.Deadline || e.Type == GaveUp || e.Type == Left:
		return fmt.Sprintf("a timeout or cancellation of %q", e.Path)
	}
	return ""
}
