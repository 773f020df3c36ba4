package work

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// pass is one run of the handler from the top. An attempt usually has one. It has another when a
// stand-in error or the replay's timing changed its path, or when a goroutine was too slow for a suspension.
type pass struct {
	handlerRun
	run  *plainRun
	root stepRun
	// contextChecks counts how often the handler's code has looked at its context. It outlives the pass.
	contextChecks *atomic.Int64
	// derived means that middleware can cancel that context.
	derived bool
	// resolving has the futures whose outcome a call is waiting for or recording. It goes by path,
	// because two goroutines can each create the same group.
	resolving map[journal.Path]bool
	// unlink keeps the end of the lease from canceling the handler's context. It is nil unless the
	// handler's goroutines run on after a suspension.
	unlink func() bool
	// prelude is nil unless the job's cancellation is withheld.
	prelude      *journal.Prelude
	preludeTimer *time.Timer
	// caughtUp means that the handler has repeated the prelude with a live context, if there was one.
	caughtUp        bool
	warnedOfVersion bool
	replaying
	suspension
	spawning
	handlerText
	// dropped has the steps that were still running when the handler succeeded.
	dropped []string
	// askedToContinue is set once [ContinueAsNew] has returned its request.
	askedToContinue bool

	// hasNamedCalls is set once the handler has made a call that is not deprecated. Until then, a wait
	// cancels the steps of other goroutines.
	hasNamedCalls bool
	// beyond is set when the handler passes the point at which the previous attempt stopped, and
	// concurrent once two of its calls have overlapped.
	beyond, concurrent bool
	// canceled is set when a request to cancel or abandon the job interrupts a call.
	canceled bool
	// failedStep is the last deprecated Step that returned an error.
	failedStep string
}

// begin makes p the current pass, and returns the handler's context.
func (p *pass) begin(run *plainRun) context.Context {
	strict, leased := rules.Strict(&run.Process), run.Lease.Context()
	parent, runsOn := leased, strict || run.Process.Runs.LateCall != nil
	if runsOn {
		parent = context.WithoutCancel(leased)
	}
	ctx, cancel := context.WithCancelCause(parent)
	if runsOn {
		p.unlink = context.AfterFunc(leased, func() { cancel(context.Cause(leased)) })
	}
	run.Journal.Lock()
	defer run.Journal.Unlock()
	// A later pass must not hide a cancellation that the handler has received.
	hasPrelude := strict && !run.EmptyLog
	if run.pass != nil {
		hasPrelude = strict && !run.cancelDelivered()
	}
	run.start(cancel, hasPrelude)
	p.attempt, p.run, p.cancel = run.attempt, run, cancel
	p.root = stepRun{stepFunction: stepFunction{handler: &p.handlerRun, ctx: ctx, nesting: &p.root}, pass: p}
	run.pass, run.handler = p, &p.handlerRun
	p.contextChecks = new(atomic.Int64)
	if jobs.AtMostOnce(&run.Process) { // it cannot restart
		p.mode = withholding
	}
	// A replay skips the interruptions inside recorded steps, so a cleanup cannot complete the job.
	p.canceled = run.Process.Runs.Cancellation != nil
	p.caughtUp = !hasPrelude && !run.cancelDelivered()
	if hasPrelude {
		p.startPrelude(ctx)
	}
	p.expectLateCall(run.Process.Runs.LateCall)
	p.root.began = time.Now()
	return context.WithValue(ctx, scopeKey{}, scope{step: &p.root.stepFunction})
}

// enterHandler takes the context that middleware has passed on, and returns the handler's.
func (p *pass) enterHandler(ctx context.Context) context.Context {
	p.run.Journal.Lock()
	defer p.run.Journal.Unlock()
	p.derived = p.derived || ctx.Done() != p.root.ctx.Done()
	if p.run.patient() {
		ctx = p.labelBranches(ctx)
	}
	p.root.ctx = ctx
	return &watchedContext{ctx, p.contextChecks}
}

func (p *pass) nextChange() <-chan struct{} {
	if p.changed == nil {
		p.changed = make(chan struct{})
	}
	return p.changed
}

// waitUntil blocks until a condition holds that is followed by a notify.
func (p *pass) waitUntil(done func() bool) {
	for !done() {
		changed := p.nextChange()
		p.run.Journal.Unlocked(func() { <-changed })
	}
}

// finish ends the pass after the handler has returned err. It returns the next pass, or nil and the
// error that ends the attempt.
func (p *pass) finish(ctx context.Context, err error) (*pass, error) {
	run := p.run
	run.logIgnored(err)
	run.Journal.Lock()
	defer run.Journal.Unlock()
	p.finishing = true
	if p.timer != nil {
		p.timer.Stop()
	}
	if lost := p.registerPending(ctx); lost != nil {
		p.stop = lost // even instead of a suspension, or the children would never start
	}
	err = p.acceptContinuation(err)
	if p.stop == nil && p.replay != nil {
		p.checkReturn(ctx, err)
	}
	p.noteCleanupEnd(err)
	p.unwindForRestart()
	p.returned = true
	p.releaseLines()
	if p.stop == nil && err == nil {
		p.goLive()
		p.root.succeeded, p.dropped = true, p.droppedSteps(&p.root)
	}
	stop := p.halt(errReturned)
	p.stopPrelude()
	p.learnRemovedCalls()
	if p.runsOn && stop == ErrWaiting {
		p.returnedWhileSuspended(ctx, err)
	} else {
		p.unlinkLease()
		p.cancel(nil)
	}
	var next *pass
	again, restarts := stop.(restart)
	switch diverged, diverges := stop.(divergence); {
	case run.Yielded.Load():
		err = ErrWaiting
	case restarts:
		next = &pass{handlerRun: handlerRun{noStandIns: p.noStandIns}, replaying: replaying{mode: again.mode}}
	case diverges:
		run.LogAfterUnlock(slog.LevelWarn, "replay diverged after a recorded failure of work.Step; restarting the handler without stand-in errors, "+
			"which can give a call in a loop another call's result: use work.Do", "step", diverged.step)
		next = &pass{handlerRun: handlerRun{noStandIns: true}, replaying: replaying{mode: p.mode}}
	case stop == ErrWaiting:
		if next = p.forLateCalls(); next == nil {
			p.requestSuspension()
		}
	case stop != errReturned:
		err = stop
		run.mu.Lock()
		run.aborted = stop != ErrCancelRequested
		run.mu.Unlock()
	}
	if stop == errReturned && run.Journal.Origin != nil && (err == nil || errors.Is(err, errFinal)) {
		run.Shared.Journals.Forget(run.Process.ID)
	}
	if next != nil {
		p.waitUntil(func() bool { return p.root.calls == 0 }) // or a step could run twice at once
	} else if run.worker.checking != nil {
		run.worker.checking.note(p, err)
	} else if run.worker.dryRun != nil {
		code := ""
		if err != nil {
			code = failureOf(err).Code
		}
		run.worker.dryRun.Returned(p.unusedSteps(), code, err)
	}
	return next, err
}

func (p *pass) unlinkLease() {
	if p.unlink != nil {
		p.unlink()
	}
}

// checkReturn stops the pass if the handler's result cannot be trusted, and otherwise records the
// interruptions that the result depends on.
func (p *pass) checkReturn(ctx context.Context, err error) {
	c := p.root.newCall(namedCall)
	if c.checkComplete(&p.root, p.isFinal(err)) != nil {
		return
	}
	if err != nil {
		if step := p.replay.GaveUp(nil); step != "" && ctx.Err() == nil {
			p.halt(divergence{step})
		} else if len(p.replay.Causes(stepErrorPaths(err))) > 0 {
			_ = c.recordInterruptions(ctx, &p.root, failingPermanently) // a failed write stops the pass
		} else {
			c.waiveLeftSteps(ctx, stepErrorPaths(err))
		}
		return
	}
	if step := p.replay.Diverges(""); step != "" {
		p.halt(divergence{step})
	} else if p.canceled {
		p.halt(ErrCancelRequested)
	} else if receipt := p.replay.LastSubmittedReceipt(); receipt != nil && !p.replay.HasReached(receipt) {
		p.halt(Code(FailureStepChanged, journal.EndsEarly(receipt)))
	} else {
		p.warnOfFailedStep()
		_ = c.recordInterruptions(ctx, &p.root, proceeding) // likewise
	}
}

// isFinal reports whether what the handler has returned rules out a retry.
func (p *pass) isFinal(err error) bool {
	return err == nil || errors.Is(err, errFinal) || p.replay != nil && len(p.replay.Causes(stepErrorPaths(err))) > 0
}
