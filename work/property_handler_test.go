//go:build slow

package work_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// execution runs a program as a handler. It mirrors interpreter.
type execution struct {
	*mortal
	run *work.Run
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
	case e.snoozeAt == point:
		_ = x.ifAlive(func() {
			if !e.snoozed {
				e.snoozed, err = true, work.Snooze(6*time.Second) // too long for a step to wait in place
			}
		})
	case e.timerAt != point && e.timerAt != everyPoint:
	case e.deprecated:
		err = work.Sleep(ctx, x.run, 2*time.Second)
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
	switch {
	case op.kind == opLoop:
		return x.loop(ctx, at, op)
	case x.e.deprecated:
		return x.deprecatedCall(ctx, path, op)
	case op.kind == opStep:
		return work.Do(ctx, x.run, name, func(ctx context.Context) (string, error) { return x.step(ctx, path, op) },
			work.StepAttempts(uint64(op.attempts)), work.StepBackoff(op.backoff, op.backoff))
	case op.kind == opParallel:
		return x.parallel(ctx, at, op)
	case op.kind == opGroup:
		return x.group(ctx, at, op)
	case op.kind == opDelay:
		sleepUnlessDone(x.ctx, op.took)
		return "", nil
	case op.kind == opVersion:
		if version, err := x.version(ctx, name, path); err != nil || version == 0 {
			return "old", err
		}
		return x.block(ctx, at, op.body)
	}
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
		if scope != "" && !x.e.deprecated {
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
	traces, errs := make([]string, len(op.branches)), make([]error, len(op.branches))
	var branches sync.WaitGroup
	for i, branch := range op.branches {
		branches.Go(func() { traces[i], errs[i] = x.block(ctx, at, branch) })
	}
	branches.Wait()
	for _, err := range errs {
		if _, failed := errors.AsType[*work.StepError](err); err != nil && !failed {
			return "", err
		}
	}
	return strings.Join(traces, ""), cmp.Or(errs...)
}

func (x execution) version(ctx context.Context, name, path string) (int, error) {
	version, err := work.Version(ctx, x.run, name, latestVersion)
	if err != nil {
		return 0, err
	}
	return version, x.ifAlive(func() {
		x.e.constant("the version of "+path, version)
		x.e.versions[path] = version
		if x.run.Attempt() == 1 && version != latestVersion {
			x.e.problemf("the first attempt got version %d of %s", version, path)
		}
	})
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
	if !e.deprecated {
		key := work.IdempotencyKey(ctx)
		e.constant("the idempotency key of "+path, key)
		e.constant("the step with the idempotency key "+key, path)
	}
}

// step is the function of a Do. It goes by the stored failures, so that a lost one is repeated.
func (x execution) step(ctx context.Context, path string, op *statement) (trace string, err error) {
	var failures int
	if err := x.ifAlive(func() { x.e.beginStep(ctx, path); failures = x.e.retries[path] }); err != nil {
		return "", err
	}
	if !sleepUnlessDone(ctx, op.took) {
		if cause := context.Cause(ctx); cause != work.ErrCancelRequested {
			_ = x.ifAlive(func() { x.e.problemf("step %s was canceled in flight: %v", path, cause) })
		}
		return "", ctx.Err()
	}
	var verdict error
	if failures < op.count {
		verdict = work.Code("busy", fmt.Errorf("try %d", failures+1))
	} else if op.mode == modeFails {
		verdict = work.Fail("declined", errors.New(path))
	}
	if verdict == nil || !op.early {
		if trace, err = x.function(ctx, within(path), op.body); err != nil {
			return "", err
		}
	}
	return path + "=" + trace, cmp.Or(x.ifAlive(func() { x.e.verdicts[path]++ }), verdict)
}

var errGenerated = errors.New("the generated step failed")

func (x execution) deprecatedCall(ctx context.Context, path string, op *statement) (string, error) {
	switch op.kind {
	case opTimer:
		return "", work.Sleep(ctx, x.run, op.took)
	case opSignal:
		return work.WaitFor[string](ctx, x.run, op.shared)
	}
	for try := 0; ; try++ {
		value, err := x.deprecatedStep(ctx, path, op, try)
		switch failed := errors.Is(err, errGenerated); {
		case err != nil && !failed:
			return "", err
		case op.mode == modeFlakySkipped:
			return "", nil // it may have succeeded in a replay, and either outcome is correct
		case !failed:
			return value, nil
		case op.mode == modeSkipped:
			return "skipped", nil
		}
	}
}

func (x execution) deprecatedStep(ctx context.Context, path string, op *statement, try int) (string, error) {
	call, flaky := path, op.mode == modeFlakyRetried || op.mode == modeFlakySkipped
	if !flaky {
		call = fmt.Sprint(path, "@", try)
	}
	value, err := work.Step(ctx, x.run, op.shared, func(ctx context.Context) (trace string, err error) {
		fails := op.mode == modeSkipped || try < op.count
		err = x.ifAlive(func() {
			x.e.beginStep(ctx, call)
			if flaky {
				x.e.verdicts[call]++
				fails = x.e.verdicts[call] <= op.count
			}
		})
		if err == nil && !flaky && (!fails || !op.early) {
			trace, err = x.function(ctx, within(call), op.body)
		}
		if err == nil && fails {
			err = fmt.Errorf("%s: %w", call, errGenerated)
		}
		return call + "=" + trace, err
	})
	if err == nil && !strings.HasPrefix(value, call+"=") {
		_ = x.ifAlive(func() { x.e.problemf("call %s got the result %s", call, value) })
	}
	return value, err
}
