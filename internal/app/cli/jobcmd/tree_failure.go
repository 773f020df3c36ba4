package jobcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// failureLink is one process on the way from a root down to the failure that stopped it.
type failureLink struct {
	ID string `json:"id"`
	// Step is the step or child whose failure the process returned, if that is recorded.
	Step    string `json:"step,omitempty"`
	Code    string `json:"code"`
	Message string `json:"message,omitempty"`
}

// traceFailure follows the first recorded cause of each process. It returns nothing for a process
// that is unfinished or has completed.
func traceFailure(ctx context.Context, r registry.Registry, record registry.ProcessRecord) (path []failureLink, err error) {
	for unsuccessful(&record) && len(path) <= registry.MaxTreeDepth {
		output := record.Status.AwaitOutput
		cause, err := firstCause(ctx, r, &record)
		if err != nil {
			return nil, err
		}
		link := failureLink{record.ID, cause.Name, cmp.Or(output.Code, record.Status.State.String()), output.Message}
		if cause.Child == "" && cause.Error != nil { // the job's own message repeats the step and code
			link.Message = cause.Error.Message
		}
		path = append(path, link)
		if cause.Child == "" {
			break
		}
		if record, err = r.GetProcess(ctx, cause.Child); err != nil && !errors.Is(err, registry.ErrNotFound) {
			return nil, err
		} else if err != nil || !unsuccessful(&record) { // it was deleted or continued since
			return append(path, failureLink{ID: cause.Child, Code: cause.Error.Code, Message: cause.Error.Message}), nil
		}
	}
	return path, nil
}

func unsuccessful(r *registry.ProcessRecord) bool {
	return r.Status.AwaitOutput != nil && r.Status.AwaitOutput.Kind != registry.OutputSuccess
}

// firstCause returns the innermost journal entry of the failure that a job returned, or a zero line.
func firstCause(ctx context.Context, r registry.Registry, record *registry.ProcessRecord) (cause journal.Line, err error) {
	output := record.Status.AwaitOutput
	if output.Kind != registry.OutputFailure {
		return cause, nil
	}
	failures := make(map[journal.Path]*journal.Entry)
	for event, err := range jobs.Events(ctx, r, record.ID, 0) {
		if err != nil {
			return cause, err
		}
		switch entry := journal.Parse(&event); {
		case entry == nil:
		case entry.Failure():
			failures[entry.Path] = entry
		case entry.Kind == journal.KindCounted && cause.Child == "":
			// AwaitChild records no cause, but its error names the child.
			if line := entry.Describe(); line.Error != nil && strings.Contains(output.Message, "`"+line.Name+"`") {
				cause = journal.Line{Child: line.Name, Error: line.Error}
			}
		}
	}
	var recorded struct{ Causes []journal.Path }
	_ = json.Unmarshal(output.Raw, &recorded) // other outputs have no causes
	for causes := recorded.Causes; ; {
		i := slices.IndexFunc(causes, func(path journal.Path) bool { return failures[path] != nil })
		if i < 0 {
			return cause, nil
		}
		entry := failures[causes[i]]
		delete(failures, entry.Path) // any client can append entries, so they may form a cycle
		cause, causes = entry.Describe(), entry.Causes
	}
}

func failureRows(t *ui.Table, path []failureLink) {
	if len(path) == 0 {
		return
	}
	last := path[len(path)-1]
	where := last.ID
	if last.Step != "" {
		where += ", step " + ui.Shorten(last.Step, ui.MaxNameBytes)
	}
	t.Row("stopped by", where+": "+ui.Shorten(ui.CodeAndMessage(last.Code, last.Message), registry.MaxReasonBytes))
	if len(path) > 1 {
		names := []string{path[0].ID}
		for i, link := range path[1:] {
			names = append(names, ui.Shorten(cmp.Or(path[i].Step, link.ID), ui.MaxNameBytes))
		}
		t.Row("path", strings.Join(names, " > "))
	}
}
