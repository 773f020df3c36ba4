package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides what an error of the handler means for a job with a [CleanupTimeout]. Spec 9.15.

// cleanupEnd is how the last pass has ended, in case the job is canceled.
type cleanupEnd struct {
	// retries means that the cleanup needs another attempt.
	retries bool
	// problem is why the cleanup may be incomplete, or nil.
	problem error
}

// noteCleanupEnd is called when the handler has returned err.
func (p *pass) noteCleanupEnd(err error) {
	if !p.run.cleansUp() {
		return
	}
	end := p.cleanupEndAfter(err)
	p.run.mu.Lock()
	defer p.run.mu.Unlock()
	p.run.cleanup = end
}

func (p *pass) cleanupEndAfter(err error) cleanupEnd {
	err = cmp.Or(p.stop, err)
	if err == nil {
		return cleanupEnd{}
	}
	delivered, retryable := p.run.cancelDelivered(), p.stop == nil && !p.isFinal(err)
	var unreached []string
	if delivered && p.stop == nil {
		unreached = p.unusedSteps()
	}
	switch {
	case !delivered || !isCancellation(err):
		// A handler that has caught up may have cleaned up, and report that with an error of its own.
		cutShort := !delivered || len(unreached) > 0 || failureOf(err).Code == FailurePanic
		return cleanupEnd{retries: retryable && cutShort, problem: err}
	case len(unreached) > 0: // a retry would stop at the same place
		return cleanupEnd{problem: Code(FailureInterrupted, fmt.Errorf("the handler stopped before its recorded steps %q", unreached))}
	}
	return cleanupEnd{}
}

// isCancellation reports whether err has no other origin than the cancellation of a job or of its children.
func isCancellation(err error) bool {
	return !slices.ContainsFunc(errorTree(err), func(link error) bool {
		if len(errorTree(link)) > 1 {
			return false
		}
		if step, ok := link.(*StepError); ok && step != nil {
			return step.Code != FailureInterrupted && step.Code != registry.StateCancelled.String()
		}
		if child, ok := link.(*Failure); ok && child != nil {
			return child.State != registry.StateCancelled
		}
		return !errors.Is(link, context.Canceled) && !errors.Is(link, ErrCancelRequested)
	})
}

// warnOfFailedCleanup precedes the write of output, which may be nil. The output of a canceled job
// has only the reason, so nothing else shows the error.
func (r *Run) warnOfFailedCleanup(output *registry.ProcessAwaitOutput) {
	r.mu.Lock()
	problem := r.cleanup.problem
	r.mu.Unlock()
	if problem == nil || output == nil || output.Kind != registry.OutputCancelled {
		return
	}
	failure := failureOf(problem)
	message := fmt.Sprintf("the cleanup may be incomplete: %s: %s", failure.Code, failure.Message)
	r.worker.logger.Warn(message, "job", r.process.ID, "code", rules.WarningCleanupFailed)
	r.recordLastNote(journal.Warning(rules.WarningCleanupFailed, message))
}
