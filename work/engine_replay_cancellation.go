package work

import (
	"cmp"
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// This file lets a strict replay receive a cancellation where the first run did. Spec 9.15.

// startPrelude withholds the job's cancellation until the replay has repeated what preceded it. It reads
// the journal at once, because a handler may wait for its context without making a call.
func (p *pass) startPrelude(ctx context.Context) {
	c := p.root.newCall(namedCall)
	if c.load(ctx) == nil {
		p.prelude = p.run.trace.Prelude(p.replay.Journal)
	}
	if p.prelude == nil || p.prelude.Over() {
		p.endPrelude()
		return
	}
	p.preludeTimer = time.AfterFunc(durationOf(p.prelude.TookMs)+p.run.worker.plain.delays.timeout, func() {
		p.run.Journal.Lock()
		defer p.run.Journal.Unlock()
		if p.stop == nil {
			p.endPrelude()
		}
	})
}

// passPrelude takes note of an event of the replay.
func (p *pass) passPrelude(event journal.Event) {
	if p.prelude == nil {
		return
	}
	p.prelude.Happened(event)
	if p.prelude.Over() {
		p.endPrelude()
	}
}

// endPrelude lets a cancellation reach the handler.
func (p *pass) endPrelude() {
	p.caughtUp = p.caughtUp || p.prelude != nil && p.prelude.Over() && !p.run.cancelDelivered()
	p.stopPrelude()
	p.run.releaseCancellation()
	p.notify()
}

func (p *pass) stopPrelude() {
	if p.preludeTimer != nil {
		p.preludeTimer.Stop()
	}
	p.prelude, p.preludeTimer = nil, nil
}

// awaitPrelude keeps a step of a canceled job from starting again before the handler knows.
func (c *call) awaitPrelude() {
	for c.stop == nil && c.run.cancelWithheld() {
		c.sleepUnlocked(context.Background(), nil, c.nextChange(), recheckInterval)
	}
}

// noteCancellation precedes each event, because the context is canceled without the journal's lock.
func (p *pass) noteCancellation() {
	if p.run.cancelDelivered() {
		p.run.trace.Record(journal.Event{Type: journal.Canceled, AtMs: uint64(time.Since(p.root.began).Milliseconds())})
	}
}

// cancelDelivered reports whether the handler's context has been canceled for a cancel request.
func (r *plainRun) cancelDelivered() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requested.Cancel != nil && !r.withholdsCancel
}

// cancelWithheld reports whether the job is canceled, and the handler does not know yet.
func (r *plainRun) cancelWithheld() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requested.Cancel != nil && r.withholdsCancel
}

// limitWithholding leaves the cleanup most of its time, however slow the replay is. The caller holds the lock.
func (r *plainRun) limitWithholding() {
	if r.withholdingTimer == nil {
		limit := cmp.Or(durationOf(r.Process.Policy.CleanupMs)/4, r.worker.plain.delays.timeout)
		r.withholdingTimer = time.AfterFunc(limit, func() {
			r.worker.logger.Warn("replay gets the cancellation early, and may skip a cleanup; raise the cleanup timeout", "job", r.Process.ID)
			r.releaseCancellation()
		})
	}
}

func (r *plainRun) releaseCancellation() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.withholdingTimer != nil {
		r.withholdingTimer.Stop()
	}
	r.withholdsCancel, r.withholdingTimer = false, nil
	r.deliverCause()
}

// start cancels the context at once if the run was interrupted before.
func (r *plainRun) start(stop context.CancelCauseFunc, withholdsCancel bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stop, r.withholdsCancel = stop, withholdsCancel
	r.deliverCause()
}

// deliverCause cancels the handler's context if there is a reason. The caller holds the lock.
func (r *plainRun) deliverCause() {
	onlyCanceled := r.cause == ErrCancelRequested && !r.draining && !r.ended && r.requested.Abandon == nil
	switch {
	case r.stop == nil || r.cause == nil:
	case onlyCanceled && r.withholdsCancel:
		r.limitWithholding()
	default:
		r.stop(r.cause)
	}
}

func (r *plainRun) cancelReason() *string {
	if !r.cancelDelivered() {
		return nil
	}
	return r.stopRequests().Cancel
}
