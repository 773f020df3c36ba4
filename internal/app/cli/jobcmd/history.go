package jobcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) jobHistory(n cmdline.Subject) *cobra.Command {
	return &cobra.Command{
		Use:   "history ID",
		Short: "Show or export the journal of a {job}",
		Long: `Prints the journal of a {job}, oldest entry first: step results, retries and failures, timers,
signals, questions and children. Long values are truncated. After a continue it shows the current
generation, including the entries that were carried over. A result of more than 1 MiB appears as a
reference, followed by the command that prints it. The latest traceback comes last.

A step shows the usage that each of its runs was charged. "released" is a run without an outcome.
A run that a crash cut off has no entry, so only "{job} get" counts its charge.

With --output json it prints {"record": ..., "events": [...], "children": [...]} with every event
in full, and the records of any spawned children. A replay test runs new code against such a
file. The file contains all inputs and results, so check it for secrets before you commit it.`,
		Example: `  holdfast {job} history order-17
  holdfast {job} history order-17 --output json > testdata/order.json`,
		Args: n.OneID(),
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
			if g.term.Format == ui.FormatJSON {
				history, err := exportHistory(ctx, s, args[0])
				return g.term.EmitResult(history, err, nil)
			}
			history, err := readHistory(ctx, s, args[0])
			return g.term.EmitResult(history, err, func(t *ui.Table) {
				historyRows(t, &history)
				if slices.ContainsFunc(history.Events, func(e registry.ProcessEvent) bool { return e.Large != nil }) {
					t.Line(ui.OneLine("to print a large value: " + g.term.Program + " job value " + rules.ShellOperand(args[0]) + " ENTRY"))
				}
			})
		}),
	}
}

// exportHistory returns all that a replay needs, except for large values.
func exportHistory(ctx context.Context, s remote.Server, id string) (*journal.History, error) {
	history, err := readHistory(ctx, s, id)
	if err == nil {
		history.Children, err = spawnedChildren(ctx, s, &history)
	}
	if err == nil {
		err = restoreResults(ctx, s, &history)
	}
	if link := history.Record.Runs.FailureOf; err == nil && link != nil {
		history.FailedJob, err = readFailedJob(ctx, s, link)
	}
	return &history, err
}

// readFailedJob returns nil if the generation that failed is gone, or the caller may not read it.
func readFailedJob(ctx context.Context, s remote.Server, link *registry.FailureLink) (*registry.ProcessRecord, error) {
	record, err := s.GetProcess(ctx, link.ProcessID)
	switch code := registry.CodeOf(err); {
	case code == registry.CodeNotFound || code == registry.CodePermissionDenied:
		return nil, nil
	case err != nil || record.Life != link.Life:
		return nil, err
	}
	return &record, nil
}

// maxHistoryReads bounds how often readHistory catches up with a job that keeps changing.
const maxHistoryReads = 5

// readHistory returns a record together with all events of the same generation. No call reads both
// atomically, so it reads the record before and after the events until it is unchanged. If the job
// keeps changing, the events may be newer than the record, but never older.
func readHistory(ctx context.Context, r registry.Registry, id string) (journal.History, error) {
	record, err := r.GetProcess(ctx, id)
	if err != nil {
		return journal.History{}, err
	}
	events := []registry.ProcessEvent{}
	for read := 1; read <= maxHistoryReads; read++ {
		more, readErr := jobs.ReadEvents(ctx, r, id, uint64(len(events)))
		if readErr != nil && registry.CodeOf(readErr) != registry.CodeLifeEnded {
			return journal.History{}, readErr
		}
		after, err := r.GetProcess(ctx, id)
		events = append(events, more...)
		switch {
		case err != nil:
			return journal.History{}, err
		case readErr != nil || after.Life != record.Life:
			events = events[:0]
		case after.Revision == record.Revision || read == maxHistoryReads:
			return journal.History{Record: record, Events: events}, nil
		}
		record = after
	}
	return journal.History{}, registry.Errorf(registry.CodeOverloaded, registry.Fields{},
		"`%s` was continued or registered again while its history was being read", id)
}

// restoreResults downloads the step results that fit into their events. A node leaves one as a reference
// if it cannot read it at once, and an export must not lack it for that reason.
func restoreResults(ctx context.Context, s remote.Server, history *journal.History) error {
	for i := range history.Events {
		event := &history.Events[i]
		if event.Large == nil || event.EventType != rules.EventStep || len(event.Payload)-len(event.Large.Placeholder())+int(event.Large.Size) > registry.MaxJSONBytes {
			continue
		}
		at := registry.ValueLocation{ProcessID: history.Record.ID, Entry: strconv.FormatUint(event.Sequence, 10), Life: history.Record.Life}
		value, err := remote.ReadLarge(ctx, s, at, event.Large)
		if err != nil {
			return fmt.Errorf("cannot read entry %s from the value store: %w", at.Entry, err)
		}
		if json.Valid(value) { // no node has parsed what a client uploaded
			journal.Restore(event, value)
		}
	}
	return nil
}

// spawnedChildren returns the records of the children that a journal names. They hold the results,
// which the journal does not copy.
func spawnedChildren(ctx context.Context, r registry.Registry, history *journal.History) (children []registry.ProcessRecord, err error) {
	spawned := make(map[string]bool)
	for i := range history.Events {
		if entry := journal.Parse(&history.Events[i]); entry != nil && entry.Kind == journal.KindSpawn {
			spawned[entry.Child] = true
		}
	}
	if len(spawned) == 0 {
		return nil, nil
	}
	for record, err := range eachChild(ctx, r, history.Record.ID) {
		if err != nil {
			return nil, err
		}
		if spawned[record.ID] {
			children = append(children, record)
		}
	}
	return children, nil
}

func historyRows(t *ui.Table, history *journal.History) {
	rows := 0
	var tracebacks []journal.Line
	row := func(atMs uint64, what, name, detail string) {
		rows++
		if rows == 1 {
			t.Row("TIME", "WHAT", "NAME", "DETAIL")
		}
		t.Row(ui.Time(atMs), ui.Shorten(what, ui.MaxNameBytes), cmp.Or(ui.Shorten(name, ui.MaxNameBytes), "-"), cmp.Or(detail, "-"))
	}
	for i := range history.Events {
		event := &history.Events[i]
		entry := journal.Parse(event)
		if entry.Hidden() {
			continue
		}
		if entry != nil {
			line := entry.Describe()
			detail := cmp.Or(jobtext.LargeEventText(event), lineDetail(&line))
			if entry.Kind == journal.KindJoined && len(entry.Causes) > 0 {
				detail = ui.Count(len(entry.Causes), "failure") + ", first " + ui.Shorten(entry.Causes[0].String(), ui.MaxNameBytes)
			}
			if line.Traceback != "" && (line.Error != nil || line.Kind == journal.KindResult) {
				tracebacks = append(tracebacks, line)
			}
			row(event.OccurredAtMs, string(line.Kind), line.Name, detail)
		} else if event.EventType == registry.EventCancelRequested && history.Record.Runs.Cancellation != nil {
			// The entries after it belong to the cleanup.
			row(event.OccurredAtMs, "cancel requested", "", ui.ValueText(event.Payload))
		} else if end := event.Semantics.Terminal; end != nil {
			output := &end.AwaitOutput
			row(event.OccurredAtMs, end.State.String(), "", cmp.Or(ui.ErrorText(output.Code, output.Message), jobtext.LargeEventText(event), ui.ValueText(output.Value)))
		}
	}
	if rows == 0 {
		t.Line("the journal is empty")
	}
	if len(tracebacks) > 0 {
		jobtext.TracebackLines(t, "latest traceback", latestTraceback(tracebacks, &history.Record))
	}
}

// latestTraceback allows for a handler that fails again in an earlier way, whose traceback is stored only once.
func latestTraceback(lines []journal.Line, job *registry.ProcessRecord) *journal.Line {
	var latest journal.Error
	if end := job.Status.AwaitOutput; end != nil {
		latest = journal.Error{Code: end.Code, Message: end.Message}
	} else if failure := job.Runs.LastFailure; failure != nil {
		latest = journal.Error{Code: failure.Code, Message: failure.Message}
	}
	last := &lines[len(lines)-1]
	for _, line := range slices.Backward(lines) {
		if last.Kind == journal.KindTraceback && line.Kind == journal.KindTraceback && line.Error.Code == latest.Code && line.Error.Message == latest.Message {
			return &line
		}
	}
	return last
}

// lineDetail formats the fields that are set in a journal line. It depends on the kind only to
// choose labels, so that it also displays entries written by a newer worker.
func lineDetail(line *journal.Line) string {
	var parts []string
	add := func(has bool, text string) {
		if has {
			parts = append(parts, text)
		}
	}
	add(line.Title != "", ui.Shorten(line.Title, ui.MaxNameBytes))
	add(line.Child != "", "child "+ui.Shorten(line.Child, ui.MaxNameBytes))
	add(line.Question > 0, fmt.Sprint("question ", line.Question))
	if prompt := line.Prompt; prompt != nil {
		add(prompt.Title != "", ui.Shorten(prompt.Title, ui.MaxDetailBytes))
		add(prompt.Payload != nil, ui.ValueText(prompt.Payload))
	}
	add(line.Ordinal > 0, fmt.Sprint("signal ", line.Ordinal))
	if line.Error != nil {
		text := ui.ErrorText(line.Error.Code, line.Error.Message)
		if line.Attempts > 0 {
			text = fmt.Sprintf("attempt %d: %s", line.Attempts, text)
		}
		add(text != "", text)
	}
	add(line.Kind == journal.KindRetry && line.Error == nil, "snoozed")
	add(line.Kind == journal.KindResult && line.Traceback != "", "handled an error")
	add(len(line.Value) > 0, ui.ValueText(line.Value))
	if line.By != nil {
		add(true, "by "+ui.Author(*line.By))
	}
	add(line.Arguments != "", "arguments "+ui.Shorten(line.Arguments, ui.MaxDetailBytes))
	label := "due "
	if line.Kind == journal.KindRetry {
		label = "next attempt "
	}
	add(line.DueMs > 0, label+ui.Time(line.DueMs))
	add(len(line.Usage) > 0, "usage "+rules.DescribeAmounts(line.Usage.Amounts()))
	return strings.Join(parts, "; ")
}
