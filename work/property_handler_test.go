//go:build slow

package work_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// execution runs a program as a handler. It mirrors interpreter.
type execution struct {
	*mortal
	run *work.Run
	// inBranch rules out a snooze, since a branch has to take the same path in every run.
	inBranch bool
}

func (x execution) function(ctx context.Context, at position, ops []statement) (string, error) {
	trace, err := x.block(ctx, at, ops)
	if err == nil {
		err = x.point(ctx, at.endPoint(), "end")
	}
	return trace, err
}

// point suspends the job if the fault says so.
func (x execution) point(ctx context.Context, point, name string) (err error) {
	switch e := x.e; {
	case e.snoozeAt == point && !x.inBranch:
		_ = x.ifAlive(func() {
			if !e.snoozed {
				e.snoozed, err = true, work.Snooze(6*time.Second)
			}
		})
	case e.timerAt != point && e.timerAt != everyPoint:
	default:
		_, err = work.Timer(ctx, x.run, "before "+name, 2*time.Second).Await(ctx)
	}
	return err
}

func (x execution) block(ctx context.Context, at position, ops []statement) (trace string, _ error) {
	for _, op := range ops {
		if err := x.point(ctx, at.pathOf(&op), at.nameOf(&op)); err != nil {
			return "", err
		}
		value, err := x.statement(ctx, at, &op)
		if failed, ok := errors.AsType[*work.StepError](err); ok && op.handled {
			trace += "{" + failed.Error() + "}"
			value, err = x.block(ctx, at, op.fallback)
		}
		if err != nil {
			return "", err
		}
		trace += "(" + value + ")"
	}
	return trace, nil
}

func (x execution) statement(ctx context.Context, at position, op *statement) (trace string, err error) {
	name, path := at.nameOf(op), at.pathOf(op)
	switch op.kind {
	case opLoop:
		return x.loop(ctx, at, op)
	case opStep:
		if trace, err = x.function(work.Scope(ctx, name+bodyScope), within(path+bodyScope), op.body); err != nil {
			return "", err
		}
		return work.Do(ctx, x.run, name, func(ctx context.Context) (string, error) { return path + "=" + trace, x.step(ctx, path, op) },
			work.StepAttempts(uint64(op.attempts)), work.StepBackoff(op.backoff, op.backoff))
	case opParallel:
		return x.parallel(ctx, at, op)
	case opGroup:
		return x.group(ctx, at, op)
	case opDelay:
		sleepUnlessDone(x.ctx, op.took)
		return "", nil
	}
	ctx, abandon := context.WithCancel(ctx)
	defer abandon() // or the job would fail for a child that it has not awaited
	_, await := x.startWait(ctx, name, path, op)
	if trace, err = x.block(ctx, at, op.body); err != nil || op.kind == opSpawn && op.early {
		return trace, err
	}
	value, err := await(ctx)
	return trace + value, err
}

func (x execution) loop(ctx context.Context, at position, op *statement) (trace string, _ error) {
	for i := range op.count {
		ctx := ctx
		inner, scope := at.iteration(op, i)
		if scope != "" {
			ctx = work.Scope(ctx, scope)
		}
		value, err := x.block(ctx, inner, op.body)
		if err != nil {
			return "", err
		}
		trace += value
	}
	return trace, nil
}

// parallel returns the error of the first branch that failed, unless a branch did not finish.
func (x execution) parallel(ctx context.Context, at position, op *statement) (string, error) {
	x.inBranch = true
	var branches []*work.Future[string]
	for _, branch := range op.branches {
		branches = append(branches, work.Go(ctx, x.run, func(ctx context.Context) (string, error) { return x.block(ctx, at, branch) }))
	}
	traces, errs := make([]string, len(branches)), make([]error, len(branches))
	for i, branch := range branches {
		traces[i], errs[i] = branch.Await(context.WithoutCancel(ctx))
	}
	for _, err := range errs {
		if _, failed := errors.AsType[*work.StepError](err); err != nil && !failed {
			return "", err
		}
	}
	return strings.Join(traces, ""), cmp.Or(errs...)
}

func (x execution) startWait(ctx context.Context, name, path string, op *statement) (_ work.Awaitable, await func(context.Context) (string, error)) {
	var future *work.Future[string]
	switch op.kind {
	case opSpawn:
		future = x.spawn(ctx, name, path, op)
	case opSignal:
		future = work.OnSignal[string](work.Scope(ctx, name), x.run, op.shared)
	case opQuestion:
		within := time.Hour
		if op.mode == modeExpires {
			within = time.Second
		}
		future = work.Question[string](ctx, x.run, name, within, func(ctx context.Context, number uint64) error {
			return x.sendQuestion(ctx, path, op, number)
		})
	}
	if future != nil {
		return future, future.Await
	}
	timer := work.Timer(ctx, x.run, name, 2*op.took)
	return timer, func(ctx context.Context) (string, error) {
		due, err := timer.Await(ctx)
		if err != nil {
			return "", err
		}
		return "", x.ifAlive(func() {
			x.e.constant("the due time of "+path, due)
			if time.Now().Before(due) {
				x.e.problemf("timer %s fired %v early", path, time.Until(due))
			}
		})
	}
}

func (x execution) sendQuestion(ctx context.Context, path string, op *statement, number uint64) error {
	e := x.e
	return x.ifAlive(func() {
		var answer any = "answer to " + path
		step, fact := path+"/send", "the first number of "+path
		if first, sent := e.firstSeen[fact]; op.mode == modeGarbled && sent && first != fmt.Sprint(number) {
			step, fact = path+"/send 2", "the second number of "+path
		} else if op.mode == modeGarbled {
			answer = 42
		}
		e.constant(fact, number)
		e.beginStep(ctx, step)
		if op.mode != modeExpires && op.mode != modeNever {
			e.goroutines.Go(func() {
				sleepUnlessDone(e.ctx, op.took)
				// This fails if the question is sent twice, or if the job finishes without awaiting it.
				_ = work.Answer(e.ctx, e.registry, programJob, number, answer)
			})
		}
	})
}

// beginStep checks a run of a step's function.
func (e *experiment) beginStep(ctx context.Context, path string) {
	if e.recorded[path] {
		e.problemf("step %s runs again although its outcome is recorded", path)
	}
	key := work.IdempotencyKey(ctx)
	e.constant("the idempotency key of "+path, key)
	e.constant("the step with the idempotency key "+key, path)
}

// step is the function of a Do. It goes by the stored failures, so that a lost one is repeated.
func (x execution) step(ctx context.Context, path string, op *statement) error {
	var failures int
	if err := x.ifAlive(func() { x.e.beginStep(ctx, path); failures = x.e.retries[path] }); err != nil {
		return err
	}
	if !sleepUnlessDone(ctx, op.took) {
		if cause := context.Cause(ctx); !errors.Is(cause, work.ErrCancelRequested) {
			_ = x.ifAlive(func() { x.e.problemf("step %s was canceled in flight: %v", path, cause) })
		}
		return ctx.Err()
	}
	var verdict error
	if failures < op.count {
		verdict = work.Code("busy", fmt.Errorf("try %d", failures+1))
	} else if op.mode == modeFails {
		verdict = work.Fail("declined", errors.New(path))
	}
	return cmp.Or(x.ifAlive(func() { x.e.verdicts[path]++ }), verdict)
}
