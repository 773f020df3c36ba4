package work

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file lets the branches of a suspended handler run on, and handles the calls that they make. Spec 9.14.

const (
	// lateMargin is added to the time for which a replay waits for a call that came too late.
	lateMargin = 250 * time.Millisecond
	// maxLatePasses and maxLateCalls bound those replays, and the calls that they wait for.
	maxLatePasses = 3
	maxLateCalls  = 1000
)

// runOn suspends the job, and leaves its goroutines running. A canceled context would end one that is
// on its way to a step, and the job might wait for ever for the reply to a request that it has not sent.
func (p *pass) runOn() {
	p.halt(ErrWaiting)
	p.unlinkLease()
	p.runsOn = true
	for w := range p.waits {
		// A step's context is canceled when it returns, and so may be one that the handler has derived.
		w.held = p.run.trace.Strict && (w.inStep || p.derived || p.contextChecks.Load() > 0)
		p.handlerWaited = p.handlerWaited || !w.inBranch && !w.held
	}
	p.requestSuspension()
	if p.handlerWaited { // it usually returns at once
		time.AfterFunc(concurrentQuietTime, p.run.detach)
	} else {
		p.run.detach()
	}
}

// runsOn reports whether the job is suspended, and its handler does not know. An error from a report of
// progress or a stream would end a branch on its way to a call, so those are dropped. A replay repeats them.
func (r *plainRun) runsOn() bool {
	r.Journal.Lock()
	defer r.Journal.Unlock()
	p := r.pass
	return p != nil && p.runsOn && p.root.ctx.Err() == nil
}

// requestSuspension makes the suspension the result of the attempt.
func (p *pass) requestSuspension() {
	if p.provisional != nil {
		return
	}
	if p.hasNamedCalls {
		p.provisional = p.newProvisional()
	}
	r := p.run
	r.mu.Lock()
	defer r.mu.Unlock()
	r.parking, r.provisional = p.parking, p.provisional
}

// awaitUnwinding blocks the wait of a goroutine that runs on. Its error could make an errgroup cancel the
// others.
func (c *call) awaitUnwinding(ctx context.Context, w *wait) {
	unwound := c.root.ctx
	c.run.Journal.Unlocked(func() {
		select {
		case <-ctx.Done():
		case <-unwound.Done():
		}
		if timedOut(ctx) { // a deadline does not limit a suspension
			<-unwound.Done()
		}
	})
	if !c.handlerWaited && unwound.Err() == nil { // another goroutine or a timeout has ended the wait
		c.wake(returnKey)
	}
	c.handlerWaited = c.handlerWaited || !w.inBranch
}

// returnedWhileSuspended is called when a handler that runs on has returned.
func (p *pass) returnedWhileSuspended(ctx context.Context, err error) {
	if !p.handlerWaited && ctx.Err() == nil && !errors.Is(err, ErrWaiting) && !errors.Is(err, context.DeadlineExceeded) {
		p.wake(returnKey)
	}
}

// expectLateCall delays the suspension until the call that has woken the job is made.
func (p *pass) expectLateCall(late *registry.LateCall) {
	if late == nil || late.Path == "" || p.latePasses > 0 {
		return
	}
	p.expected = map[string]bool{late.Path: true}
	p.hold = durationOf(late.AtMs) + p.run.replayTimeout()
}

func (p *pass) noteLate(key string) {
	if p.provisional != nil {
		// The handler's own goroutine can only be reacting to ErrWaiting.
		if !p.awaited[key] && !(p.handlerWaited && inspectStack().handler) {
			p.wake(key)
		}
		return
	}
	if p.late == nil {
		p.late = make(map[string]bool)
	}
	if !p.awaited[key] && len(p.late) < maxLateCalls {
		p.late[key], p.lateBy = true, time.Since(p.suspendedAt)
	}
}

// forLateCalls returns another pass if calls arrived after the suspension, or nil. Such a call is
// either a reaction to ErrWaiting, or comes from a slow goroutine, and then the job might wait for
// ever for the reply to a request that it has not sent. Only a replay can tell the two apart.
func (p *pass) forLateCalls() *pass {
	if !p.hasNamedCalls || len(p.late) == 0 || p.latePasses == maxLatePasses || p.run.abortReason() != nil || p.run.StopRequested() {
		return nil
	}
	awaited := maps.Clone(p.late)
	maps.Copy(awaited, p.awaited)
	return &pass{hasNamedCalls: true, handlerRun: handlerRun{noStandIns: p.noStandIns}, replaying: replaying{mode: p.mode}, suspension: suspension{
		expected: maps.Clone(p.late), awaited: awaited, hold: max(p.hold, 2*p.lateBy+lateMargin), latePasses: p.latePasses + 1,
	}}
}
