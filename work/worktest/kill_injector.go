package worktest

import (
	"context"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/lockqueue"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// errKilled is a permanent error, so that a killed worker does not retry.
var errKilled error = registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "worker was killed by worktest")

// life wraps the registry's log for one worker, and simulates that worker's crash. A goroutine
// cannot be killed, so the fatal write blocks until the test is over, and calls from the worker's
// other goroutines fail. If those blocked too, one might hold a mutex that others wait for, which
// would stop the fake clock.
type life struct {
	queuingLog
	trial *trial
	// ctx is canceled when the worker is killed.
	ctx  context.Context
	kill context.CancelCauseFunc
}

// Read implements [decide.Log].
func (l *life) Read(ctx context.Context, read func(fsm.View)) error {
	if l.ctx.Err() != nil {
		return errKilled
	}
	return l.queuingLog.Read(ctx, read)
}

// AwaitReady implements [decide.Log].
func (l *life) AwaitReady(ctx context.Context, kinds []string, waitMs uint64, done func(fsm.View) bool) error {
	if l.ctx.Err() != nil {
		return errKilled
	}
	return l.queuingLog.AwaitReady(ctx, kinds, waitMs, done)
}

// WaitForTurn implements [queuingLog]. The kill ends a wait, as a closed connection would.
func (l *life) WaitForTurn(ctx context.Context, call *lockqueue.Call) lockqueue.Outcome {
	if l.ctx.Err() != nil {
		return lockqueue.Outcome{Err: errKilled}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	outcome := l.queuingLog.WaitForTurn(ctx, call)
	if l.ctx.Err() != nil {
		return lockqueue.Outcome{Err: errKilled}
	}
	return outcome
}

// Propose implements [decide.Log]. Every other write passes through it, so this is where the kill
// happens.
func (l *life) Propose(ctx context.Context, decision decide.Decision) (fsm.Result, error) {
	var names []string
	died := false
	dieAt := func(moment string) {
		if l.trial.killsAt(moment) {
			died = true
			l.kill(errKilled)
		}
	}
	result, err := l.queuingLog.Propose(ctx, func(records decide.Records) (fsm.Command, error) {
		c, err := decision(records)
		if err != nil {
			return c, err
		}
		names = l.trial.namesOf(c, records)
		for _, name := range names {
			dieAt(before(name))
		}
		return c, context.Cause(l.ctx)
	})
	if err == nil && result.Refusal == nil {
		for _, name := range names {
			l.trial.addMoments(before(name), after(name))
			dieAt(after(name))
		}
	}
	if died {
		<-l.trial.ctx.Done()
		return result, errKilled
	}
	return result, err
}

func before(write string) string { return "before " + write + " was stored" }
func after(write string) string  { return "after " + write + " was stored" }

// endContext is middleware that cancels a handler's context when its worker is killed.
func (l *life) endContext(ctx context.Context, _ *work.Run, next func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(l.ctx, func() { cancel(errKilled) })()
	return next(ctx)
}

// Write forwards the worker's log to the test, until the worker is killed.
func (l *life) Write(line []byte) (int, error) {
	if l.ctx.Err() != nil {
		return len(line), nil
	}
	return l.trial.t.Output().Write(line)
}
