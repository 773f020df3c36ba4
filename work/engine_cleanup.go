package work

import (
	"cmp"
	"fmt"
)

// This file decides what an error of the handler means for a job with a [CleanupTimeout]. Spec 9.15.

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
