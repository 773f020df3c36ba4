package workflowtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

// Run is the body of a workflow. It returns the results of the calls, in the order in which it got them.
func (p Program) Run(ctx context.Context, run *work.Run, world World) ([]int64, error) {
	shared := &variables{run: run, world: world, shares: p.Shares}
	err := interpreter{p.body, shared}.execute(ctx)
	if err == nil {
		err = shared.ownCode(ctx)
	}
	return slices.Clone(shared.results), err
}

// variables have no lock, so the race detector notices if two branches run at once.
type variables struct {
	run     *work.Run
	world   World
	shares  bool
	results []int64
	counter int
	// lastLocked is the end of a queue of branches that run one after another.
	lastLocked *branch
}

// interpreter runs one statement.
type interpreter struct {
	statement
	*variables
}

type (
	task   = func(context.Context) error
	branch = work.Future[struct{}]
)

func (in interpreter) execute(ctx context.Context) (err error) {
	switch err = in.ownCode(ctx); {
	case err != nil:
	case len(in.parts) == 0:
		err = in.runLeaf(ctx)
	case slices.Contains(parallel, in.kind):
		err = in.runParallel(ctx)
	default:
		err = in.runBlock(ctx)
	}
	if in.tolerant {
		return tolerate(err)
	}
	return err
}

// tolerate ignores only the errors that calls are meant to return.
func tolerate(err error) error {
	if _, failed := errors.AsType[*work.StepError](err); failed || errors.Is(err, context.Canceled) {
		return nil
	}
	return ignoreTimeout(err)
}

func ignoreTimeout(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return err
}

func (in interpreter) runLeaf(ctx context.Context) error {
	switch in.kind {
	case "locked":
		return in.locked(ctx)
	case "timedStep":
		return in.step(ctx, in.sqlOr("limited"), work.StepTimeout(in.delay))
	case "stoppedStep":
		return in.stopAfter(ctx, in.stepTask("step"), in.stepTask(in.sqlOr("once")))
	case "sleep":
		return in.timer(ctx).read(ctx)
	case "signal":
		return in.signal(ctx, "signal").read(ctx)
	case "timedSignal":
		return ignoreTimeout(in.timeout(ctx, in.signal(ctx, "signal").read))
	case "question":
		return in.question(ctx).read(ctx)
	case "child":
		return in.spawn(ctx).read(ctx)
	case "spawn":
		leave(ctx, in.spawn(ctx).future)
		return nil
	case "select":
		return in.selectSome(ctx)
	case "join", "settle":
		return in.join(ctx)
	case "signalRace":
		return in.signalRace(ctx)
	}
	return in.step(ctx, in.kind)
}

func (in interpreter) sqlOr(kind string) string {
	if in.variant {
		return "sql"
	}
	return kind
}

func (in interpreter) stepTask(kind string) task {
	return func(ctx context.Context) error { return in.step(ctx, kind) }
}

func (in interpreter) start(ctx context.Context, body task) *branch {
	return work.Go(ctx, in.run, func(ctx context.Context) (struct{}, error) { return struct{}{}, body(asBranch(ctx)) })
}

// leave lets a future lose a select at once, so that the workflow may end without awaiting it.
func leave(ctx context.Context, future work.Awaitable) {
	_, _ = work.Select(context.WithoutCancel(ctx), future, work.Join[struct{}](ctx))
}

func await[T any](ctx context.Context, future *work.Future[T]) error {
	_, err := future.Await(ctx)
	return err
}

func (in interpreter) locked(ctx context.Context) error {
	previous := in.lastLocked
	in.lastLocked = in.start(ctx, func(ctx context.Context) error {
		if previous != nil {
			_ = await(ctx, previous) // its own caller gets the error
		}
		return in.step(ctx, "risky")
	})
	return await(ctx, in.lastLocked)
}

// stopAfter cancels the body when the trigger returns, as a Stop button does.
func (in interpreter) stopAfter(ctx context.Context, trigger, body task) error {
	stopped := fmt.Errorf("the trigger has returned: %w", context.Canceled)
	stoppable, stop := context.WithCancelCause(ctx)
	leave(ctx, in.start(ctx, func(ctx context.Context) error {
		defer stop(stopped)
		return tolerate(trigger(ctx))
	}))
	err := body(stoppable)
	if context.Cause(stoppable) == stopped {
		return tolerate(err)
	}
	return err
}

// selectSome reads the first of three futures, or the first two.
func (in interpreter) selectSome(ctx context.Context) error {
	members := []started{in.signal(ctx, "signal"), in.timer(ctx), in.spawn(ctx)}
	for len(members) == 3 || len(members) == 2 && in.variant {
		var futures []work.Awaitable
		for _, member := range members {
			futures = append(futures, member.future)
		}
		winner, err := work.Select(ctx, futures...)
		if err != nil {
			return err
		}
		i := slices.Index(futures, winner)
		if err := members[i].read(ctx); err != nil {
			return err
		}
		members = slices.Delete(members, i, i+1)
	}
	return nil
}

func (in interpreter) join(ctx context.Context) error {
	members := []started{in.signal(ctx, "signal"), in.spawn(ctx)}
	if in.variant {
		members = append(members, in.signal(ctx, "second signal"))
	}
	var futures []*work.Future[int64]
	for _, member := range members {
		futures = append(futures, member.future.(*work.Future[int64]))
	}
	group := work.Join[int64]
	if in.kind == "settle" {
		group = work.Settle[int64]
	}
	values, err := group(ctx, futures...).Await(ctx)
	for i := range values {
		_ = members[i].read(ctx) // the group has the error too
	}
	return err
}

// signalRace has a wait that takes no signal during the step once it has lost, but may be awaited again.
func (in interpreter) signalRace(ctx context.Context) error {
	wait := in.signal(ctx, "signal")
	winner, err := work.Select(ctx, wait.future, in.timer(ctx).future)
	if err != nil {
		return err
	}
	if winner != wait.future {
		if err := in.step(ctx, "step"); err != nil || !in.variant {
			return err
		}
	}
	return wait.read(ctx)
}

func (in interpreter) part(i int) task { return interpreter{in.parts[i], in.variables}.execute }

func (in interpreter) runParallel(ctx context.Context) error {
	switch in.kind {
	case "map":
		return in.runMap(ctx)
	case "cancelingAll", "cancelingRace":
		var cancel context.CancelFunc
		ctx, cancel = context.WithCancel(ctx)
		defer cancel()
	}
	var branches []*branch
	for i := range in.parts {
		if in.kind == "limiter" && i == len(in.parts)-1 {
			_, _ = first(ctx, branches) // after an error, the context rejects the part's calls
		}
		branches = append(branches, in.start(ctx, in.part(i)))
	}
	switch in.kind {
	case "all", "cancelingAll":
		return await(ctx, work.Join(ctx, branches...))
	case "allSettled", "limiter":
		return await(ctx, work.Settle(ctx, branches...))
	}
	winner, err := first(ctx, branches)
	if err != nil {
		return err
	}
	return await(ctx, winner)
}

func first(ctx context.Context, branches []*branch) (*branch, error) {
	var futures []work.Awaitable
	for _, b := range branches {
		futures = append(futures, b)
	}
	winner, err := work.Select(ctx, futures...)
	if err != nil {
		return nil, err
	}
	return winner.(*branch), nil
}

func (in interpreter) runMap(ctx context.Context) error {
	name := in.name("map")
	limit := 1
	if in.variant {
		limit = 2
	}
	indexes := []int{0, 1, 2}[:len(in.parts)]
	_, err := work.Map(ctx, in.run, name, indexes, limit, func(ctx context.Context, i int) (struct{}, error) {
		return struct{}{}, in.part(i)(withPrefix(asBranch(ctx), name+"/"+strconv.Itoa(i)))
	})
	return err
}

func sequence(before, after task) task {
	return func(ctx context.Context) error {
		if err := before(ctx); err != nil {
			return err
		}
		return after(ctx)
	}
}

func (in interpreter) runBlock(ctx context.Context) (err error) {
	both := sequence(in.part(0), in.part(1))
	switch in.kind {
	case "scope":
		return both(scope(ctx, in.name("scope")))
	case "timeout":
		return in.timeout(ctx, both)
	case "shielded":
		return in.cleanup(context.WithoutCancel(ctx), both)
	case "cleanup", "undo":
		defer func() {
			if err != nil || in.kind == "cleanup" {
				err = errors.Join(err, in.release(ctx))
			}
		}()
		return both(ctx)
	case "branch":
		err = in.step(ctx, "step")
		if err == nil && in.results[len(in.results)-1]%2 == 0 {
			return in.part(0)(ctx)
		}
	case "fallback":
		if err = in.part(0)(ctx); err == nil {
			return nil
		}
		err = tolerate(err)
	case "handledTimeout":
		err = ignoreTimeout(in.timeout(ctx, in.part(0)))
	case "stop":
		err = in.stopAfter(ctx, in.trigger(ctx).read, in.part(0))
	case "abandon":
		leave(ctx, in.start(ctx, in.part(0)))
	}
	if err != nil {
		return err
	}
	return in.part(1)(ctx)
}

func (in interpreter) trigger(ctx context.Context) started {
	if in.variant {
		return in.timer(ctx)
	}
	return in.signal(ctx, "signal")
}

// release is deferred, so it also begins when the attempt ends. Its first call must then not return.
func (in interpreter) release(ctx context.Context) error {
	if err := in.ownCode(ctx); err != nil {
		return err
	}
	ctx, cancel := work.WithTimeout(context.WithoutCancel(ctx), in.run, in.name("release"), time.Hour)
	defer cancel()
	return in.cleanup(ctx, sequence(in.stepTask("step"), in.stepTask(in.sqlOr("risky"))))
}
