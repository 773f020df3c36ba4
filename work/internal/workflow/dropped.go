package workflow

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// This file keeps a workflow from succeeding without work that it has started. Spec 17.11.

// observe is called when a wait for the future is over.
func (f *Future) observe() {
	f.observed, f.lost = true, !f.Done()
	for _, member := range f.members {
		member.observe()
	}
}

// hasLost reports whether the code has chosen to proceed without the future, or without a branch around it.
func (f *Future) hasLost() bool { return f != nil && (f.lost || f.owner.hasLost()) }

// noteDropped takes the error of work that a context has stopped, and the branch that has started that work.
func (w *Workflow) noteDropped(owner *Future, err error) {
	if w.dropped == "" && errors.Is(err, errEnded) && !owner.hasLost() {
		w.dropped = fmt.Sprintf("%v. Await its branch, or cancel that branch's context", err)
	}
}

// findDropped describes the first work that a successful end would lose, or returns "".
func (w *Workflow) findDropped() (string, error) {
	switch {
	case w.ending.Err != nil || w.CancelReason() != nil:
		return "", nil
	case w.dropped != "":
		return w.dropped, nil
	}
	for _, f := range w.failedBranches {
		if !f.observed && !f.hasLost() {
			return fmt.Sprintf("a branch that was never awaited has failed: %v. Await every work.Go", f.Err), nil
		}
	}
	for _, c := range w.made {
		if c.Kind != journal.KindSpawn || c.Done() || c.hasLost() || isCanceledByCode(c.ctx) {
			continue
		}
		start := w.journal.Start(c.Path)
		switch {
		case start == nil && c.Detached, start != nil && start.Detached:
			continue
		case start == nil:
			return fmt.Sprintf("%v was not awaited: await it, or spawn it with work.Detached", c), nil
		}
		problem := fmt.Sprintf("%v was not awaited: await it. This child has started, so work.Detached would apply only to those of new jobs", c)
		if needed, err := w.attempt().host.NeedsAwait(start.Child); needed || err != nil {
			return problem, err
		}
	}
	return "", nil
}

func isCanceledByCode(ctx context.Context) bool {
	return ctx.Err() != nil && context.Cause(ctx) != errEnded
}
