package check

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// checkSDKArchive compares the archive with the cluster, which has deleted nothing, and with what
// the handlers have received.
func checkSDKArchive(run *sdkRun) string {
	if run.stored == nil {
		return "nothing: the archive was not read"
	}
	if run.stored.Backlog > 0 {
		run.violations = append(run.violations, violated(ArchiveIsExact, "%d finishes stayed in the backlog", run.stored.Backlog))
	}
	rows, events := make(map[string][]history.ArchivedJob), 0
	for _, row := range run.stored.Archived {
		rows[row.ID] = append(rows[row.ID], row)
		events += len(row.Events)
	}
	for _, j := range run.jobs {
		for _, stored := range j.stored {
			if stored.Record.Status.State.Terminal() {
				run.checkArchived(j, stored, rows[stored.ID])
				delete(rows, stored.ID)
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(rows)) {
		run.violations = append(run.violations, violated(ArchiveIsExact, "the archive has rows of %s, which is not a finished job", id))
	}
	return fmt.Sprintf("%d jobs, %d events", len(run.stored.Archived), events)
}

func (run *sdkRun) checkArchived(j *sdkJob, stored history.Job, rows []history.ArchivedJob) {
	if len(rows) != 1 {
		run.violate(ArchiveIsExact, j, 0, "the archive has %d rows of the finished job %s", len(rows), stored.ID)
		return
	}
	row, status := rows[0], stored.Record.Status
	if row.Generation != stored.Record.Life || row.State != status.State.String() || row.Result != string(status.AwaitOutput.Value) {
		run.violate(ArchiveIsExact, j, 0, "the archive has generation %d as %q with the result %s, and the cluster generation %d as %q with %s",
			row.Generation, row.State, row.Result, stored.Record.Life, status.State, status.AwaitOutput.Value)
	}
	var sequences []uint64
	var values []string
	for _, event := range row.Events {
		sequences, values = append(sequences, event.Sequence), append(values, event.Value)
	}
	if want := archivedSequences(stored.Events); !slices.Equal(sequences, want) {
		run.violate(ArchiveIsExact, j, 0, "the archive has the events %v instead of %v", sequences, want)
	}
	// The archive has only a placeholder for a large value.
	for _, call := range j.calls(history.ActStep, history.ActStream, history.ActSignal, history.ActQuestion) {
		received := j.reported(history.ReportReceived, call)
		if len(received) > 0 && received[0].Job == stored.ID && !slices.Contains(values, strconv.Quote(string(received[0].Value))) {
			run.violate(ArchiveIsExact, j, 0, "the archive lacks the value %q of call %s", received[0].Value, call)
		}
	}
}

// archivedSequences returns the events that get a row: all but traces and the terminal event.
func archivedSequences(events []registry.ProcessEvent) (sequences []uint64) {
	for i, event := range events {
		core, isCore := rules.CoreEventType(event.EventType)
		if !journal.Parse(&events[i]).Hidden() && !(isCore && core.Semantics.Terminal != nil) {
			sequences = append(sequences, event.Sequence)
		}
	}
	return sequences
}
