package jobtext

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// handlerVersionRow shows how a job is replayed. Most processes have no handler, so version 0 has no row.
func handlerVersionRow(t *ui.Table, r *registry.ProcessRecord) {
	switch version := r.Runs.HandlerVersion; {
	case rules.Strict(r):
		t.Row("handler version", fmt.Sprintf("%d (strict)", version))
	case version > 0:
		t.Row("handler version", fmt.Sprintf("%d (lenient, set by an operator)", version))
	}
}

// needsNewerWorker reports whether all workers have a lower handler version than an unfinished job.
func needsNewerWorker(r *registry.ProcessRecord, ofItsKind []registry.HandlerVersionCount) bool {
	return slices.ContainsFunc(ofItsKind, func(c registry.HandlerVersionCount) bool {
		return c.Version == r.Runs.HandlerVersion && c.NeedsNewerWorker
	})
}

// mayNeedNewerLibrary reports whether the client library of some workers may be too old for a job.
func mayNeedNewerLibrary(r *registry.ProcessRecord) bool {
	return r.Runs.HandlerVersion > 0 || r.Parent != nil && r.Parent.KeyID != ""
}

// replayAdvice says what to do about a job whose replay has failed, or returns "".
func (p Printer) replayAdvice(r *registry.ProcessRecord) string {
	switch code := rules.FailureCode(r); {
	case r.Status.State.Terminal():
		return "" // the code may be that of a child
	case code == rules.FailureReplayDiverged && rules.Strict(r):
		return "deploy code that makes the recorded calls, and the job recovers by itself. To let it take the new path, which may repeat or skip effects, run: " +
			p.Term.Program + " job release --lenient " + rules.ShellOperand(r.ID)
	case code == rules.FailureReplayRestarted:
		return "the handler's own timeouts keep firing during its replay: lengthen them, or reduce the load on the worker. The job is retried without using attempts"
	}
	return ""
}
