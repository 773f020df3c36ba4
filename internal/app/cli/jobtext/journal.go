package jobtext

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Details prints a record with what the job is doing, and what its journal adds. It does without a
// journal that it cannot read within journalTimeout.
func (p Printer) Details(ctx context.Context, s remote.Server, r registry.ProcessRecord, journalTimeout time.Duration) error {
	return p.Term.Emit(r, func(t *ui.Table) {
		t.Row("id", r.ID)
		liveRows(ctx, t, s, r)
		entries, err := readJournal(ctx, s, &r, journalTimeout)
		if err != nil {
			t.Row("journal", "cannot read it (a long one needs a longer --timeout): "+err.Error())
		}
		mapRows(t, &r, entries)
		p.recordRows(t, r, entries)
		switch e := currentErrorEntry(&r, entries); {
		case e == nil:
		case hasTraceback(e):
			TracebackLines(t, "traceback", new(e.Describe()))
		case e.Child != "":
			t.Row("traceback", "the error is a child's: "+p.Term.Program+" job get "+rules.ShellOperand(e.Child))
		}
	})
}

// readJournal returns the entries of a job's calls, without their values, and its tracebacks.
func readJournal(ctx context.Context, s remote.Server, r *registry.ProcessRecord, timeout time.Duration) (entries []*journal.Entry, _ error) {
	// The read downloads every result, and the journal of a job with neither turns nor an error rarely adds anything.
	if !IsJob(r) || !rules.HasTurns(r) && rules.FailureCode(r) == "" {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for event, err := range jobs.Events(ctx, s, r.ID, 0) {
		if err != nil {
			return nil, err
		}
		if e := journal.Parse(&event); e != nil && (e.Path != "" || e.Kind == journal.KindTraceback) {
			e.Value = nil
			entries = append(entries, e)
		}
	}
	return entries, nil
}

// currentErrorEntry returns the entry of the [currentError], or nil. It need not be the latest failure,
// as when several items of a map have failed.
func currentErrorEntry(r *registry.ProcessRecord, entries []*journal.Entry) *journal.Entry {
	current := currentError(r)
	var ofHandler *journal.Entry
	failures := make(map[string]*journal.Entry)
	for _, e := range entries {
		switch earlier := failures[e.Path.String()]; {
		case e.Error == nil:
		case e.Kind == journal.KindTraceback && *e.Error == current:
			ofHandler = e
		// Only some retries have a traceback, so an earlier one with the same error stands in.
		case earlier == nil || hasTraceback(e) || *earlier.Error != *e.Error:
			failures[e.Path.String()] = e
		}
	}
	if part, _ := rules.Failing(r); part == "step" {
		return failures[r.Runs.FailingSteps[len(r.Runs.FailingSteps)-1].Step]
	}
	if ofHandler != nil {
		return ofHandler
	}
	var recorded struct{ Causes []journal.Path }
	if r.Status.State == registry.StateFailed {
		_ = json.Unmarshal(r.Status.AwaitOutput.Raw, &recorded) // other outputs have no causes
	}
	for _, path := range recorded.Causes {
		if e := failures[path.String()]; e != nil && strings.Contains(ui.CodeAndMessage(current.Code, current.Message), cmp.Or(e.Error.Message, e.Error.Code)) {
			return e
		}
	}
	return nil
}

func hasTraceback(e *journal.Entry) bool { return e.Details != nil && e.Details.Traceback != "" }

// TracebackLines prints the traceback of a journal line under a title.
func TracebackLines(t *ui.Table, title string, line *journal.Line) {
	t.Line("")
	what := "a handled error"
	if line.Error != nil {
		what = ui.ErrorText(line.Error.Code, line.Error.Message)
	}
	t.Line(ui.OneLine(title + ", of " + cmp.Or(line.Name, "the handler") + ": " + what))
	for text := range strings.Lines(line.Traceback) {
		t.Line("  " + ui.OneLine(strings.TrimSuffix(text, "\n")))
	}
}
