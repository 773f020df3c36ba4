package workflowtest

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// The step that ships fails in the first generation, and so does the undo.
const (
	forwardScope = "forward"
	cleanupScope = "cleanup"
	undoPath     = cleanupScope + "/" + firstPath
)

// runSaga runs the program twice: as forward work, and in the cleanup after a failed undo.
func (r *trial) runSaga(ctx context.Context, run *work.Run, world World) ([]int64, error) {
	failsAtFirst := interpreter{statement{delay: time.Second}, &variables{run: run, world: world}}.stepTask(firstKind)
	forward, stop := context.WithCancel(scope(ctx, forwardScope))
	results, err := r.program.Run(forward, run, world)
	if err == nil {
		err = failsAtFirst(forward)
	}
	stop()
	if err == nil || errors.Is(err, errOwnIO) { // the job is retried, so nothing may be undone
		return results, err
	}
	// Under context.WithCancel, the worker could not tell that this is a cleanup.
	cleanup, finish := work.WithTimeout(scope(context.WithoutCancel(ctx), cleanupScope), run, "patience", 2*week)
	defer finish()
	undoErr := failsAtFirst(cleanup)
	_, laterErr := r.program.Run(cleanup, run, world)
	if errors.Is(laterErr, errOwnIO) {
		return nil, laterErr
	}
	if r.seed%2 == 0 { // the verdict then has the failures of the cleanup too
		err = errors.Join(err, undoErr, laterErr)
	}
	return nil, err
}

var stoppedCall = regexp.MustCompile(`(would reopen|overdue timers:) "([^"]+)"`)

// finishUndo names the undo and what else the registry asks for, and reports whether that was accepted.
func (r *trial) finishUndo(ctx context.Context) bool {
	// The job may have been canceled before it started, and a function that a shutdown cancels may succeed.
	if outcome := r.parsed.Outcome(undoPath); outcome == nil || !outcome.Failure() {
		return false
	}
	how := registry.Continuation{Rerun: &registry.Rerun{Names: []string{undoPath}}}
	state := r.state()
	for {
		_, err := r.registry.ContinueProcess(ctx, jobID, how)
		if err == nil {
			r.counts["undo after "+state.String()]++
			r.jobReruns(how)
			r.finishesUndo = true
			return true
		}
		stopped := stoppedCall.FindStringSubmatch(err.Error())
		switch {
		case strings.Contains(err.Error(), "--include-once") && !how.IncludeOnce:
			how.IncludeOnce = true
		case stopped == nil || slices.Contains(how.Rerun.Names, stopped[2]):
			r.check(err)
			return false
		case stopped[1] == "would reopen" && strings.Contains(stopped[2], forwardScope+"/"):
			r.counts["undo rejected"]++ // a shielded branch was still running
			return false
		default:
			how.Rerun.Names = append(how.Rerun.Names, stopped[2])
		}
	}
}

// checkUndo expects that the cleanup has had its effect, and that no other work has resumed.
func (o *oracle) checkUndo() {
	if !o.finishesUndo {
		return
	}
	o.expect(o.state() != registry.StateCompleted, "the job has completed after its undo")
	outcome := o.parsed.Outcome(undoPath)
	o.expect(outcome != nil && outcome.Kind == journal.KindResult, "the undo has not succeeded", outcome)
	for path := range o.ran {
		o.expect(journal.Within(path, cleanupScope), "forward work has resumed", path)
	}
}
