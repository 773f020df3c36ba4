//go:build slow

package work_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// This file adds children, groups and cancellation to the generated handlers: first the generator,
// then the interpreter, the handler, and the checks.

// longestChild is how long a child runs at most, unless its mode is modeNever.
const longestChild = 4 * time.Second

func (g *generator) child(name string) statement {
	return statement{
		kind: opSpawn, name: name, mode: oneOf(g, modeSucceeds, modeSucceeds, modeFails), detached: g.IntN(4) == 0,
		took: oneOf(g, 0, 0, 30*time.Millisecond, 700*time.Millisecond, longestChild),
	}
}

func (op *statement) fails() bool { return op.mode == modeFails || op.mode == modeExpires }

// fillGroup generates a group that is sure to end, and reports whether it may fail.
func (g *generator) fillGroup(op *statement, at site) (mayFail bool) {
	op.mode = oneOf(g, modeAll, modeAll, modeSettle, modeSelect, modeSelect, modeDeadline)
	name := func() string { return fmt.Sprint(op.name, ".", len(op.members)) }
	for range 1 + g.IntN(3) {
		member := g.child(name())
		if g.IntN(4) == 0 {
			member = statement{kind: opQuestion, name: name(), mode: oneOf(g, modeAnswered, modeGarbled, modeExpires), took: member.took}
		}
		op.members, mayFail = append(op.members, member), mayFail || member.fails()
	}
	// A group that ends early may or may not have taken a signal.
	endsEarly := op.mode == modeDeadline || op.mode == modeAll && mayFail
	if !endsEarly && g.IntN(2) == 0 {
		op.members = append(op.members, statement{kind: opSignal, name: name(), shared: fmt.Sprint("signal", at.lane)})
		g.signals[fmt.Sprint("signal", at.lane)] += at.repeats
	}
	if (endsEarly || op.mode == modeSelect) && g.IntN(2) == 0 {
		op.members = append(op.members, statement{kind: oneOf(g, opSpawn, opSpawn, opSignal, opQuestion), name: name(), shared: "never", mode: modeNever, took: time.Hour})
	}
	if op.mode == modeSelect && g.IntN(2) == 0 {
		op.members = append(op.members, statement{kind: opTimer, name: name(), took: op.took})
	}
	g.budget -= len(op.members) * at.repeats
	g.Shuffle(len(op.members), func(i, k int) { op.members[i], op.members[k] = op.members[k], op.members[i] })
	return mayFail
}

func (m *interpreter) group(at position, op *statement) (string, *modelError) {
	for i := range op.members {
		if member := &op.members[i]; member.kind == opSpawn {
			m.children[at.pathOf(member)] = member
		}
	}
	trace, err := m.block(at, op.body)
	if err != nil {
		return "", err
	}
	winner := m.winners[at.pathOf(op)]
	switch {
	case op.mode == modeSelect && op.members[winner].mode == modeNever:
		return "the winner was not ready", nil
	case op.mode == modeSelect:
		value, err := m.await(at.pathOf(&op.members[winner]), &op.members[winner])
		return trace + value, err
	case op.mode == modeDeadline && winner == 1:
		return trace + "too late", nil
	}
	var failures []*modelError
	for _, member := range op.members {
		if member.mode == modeNever {
			trace += "a member was not ready"
		} else if value, err := m.await(at.pathOf(&member), &member); err != nil {
			failures = append(failures, err)
		} else {
			trace += value
		}
	}
	if len(failures) == 0 {
		return trace, nil
	}
	if op.mode != modeSettle { // it returns some of the failures, in the order in which it saw them
		all := failures
		failures = nil
		for _, seen := range m.failures[at.pathOf(op)] {
			if i := slices.IndexFunc(all, func(e *modelError) bool { return e.first() == seen }); i >= 0 {
				failures = append(failures, all[i])
			}
		}
		if len(failures) == 0 {
			return "", all[0]
		}
	}
	for _, other := range failures[1:] {
		failures[0].joined += "\n" + other.first()
	}
	return "", failures[0]
}

// childInput tells a child what to do.
type childInput struct {
	Path  string
	Took  time.Duration
	Fails bool
}

func (x execution) spawn(ctx context.Context, name, path string, op *statement) *work.Future[string] {
	var opts []work.Option
	if op.detached {
		opts = append(opts, work.Detached())
	}
	return work.Spawn[string](ctx, x.run, name, "child", childInput{path, op.took, op.fails()}, opts...)
}

func (x execution) group(ctx context.Context, at position, op *statement) (trace string, err error) {
	ctx, abandon := context.WithCancel(ctx)
	defer abandon()
	path := at.pathOf(op)
	var members []work.Awaitable
	var futures []*work.Future[string]
	var awaits []func(context.Context) (string, error)
	for _, member := range op.members {
		future, await := x.startWait(ctx, at.nameOf(&member), at.pathOf(&member), &member)
		members, awaits = append(members, future), append(awaits, await)
		if future, ok := future.(*work.Future[string]); ok {
			futures = append(futures, future)
		}
	}
	if trace, err = x.block(ctx, at, op.body); err != nil {
		return "", err
	}
	if op.mode != modeSelect {
		join := work.Join[string]
		if op.mode == modeSettle {
			join = work.Settle[string]
		}
		joined := join(ctx, futures...)
		members, awaits = []work.Awaitable{joined}, []func(context.Context) (string, error){func(ctx context.Context) (string, error) {
			values, err := joined.Await(ctx)
			if _, failed := errors.AsType[*work.StepError](err); failed && codeOf(err) != work.FailureInterrupted {
				_ = x.ifAlive(func() {
					x.e.constant("the failures of "+path, err)
					x.e.failures[path] = strings.Split(err.Error(), "\n")
				})
			}
			return strings.Join(values, ""), err
		}}
	}
	if op.mode == modeDeadline {
		members = append(members, work.Timer(ctx, x.run, at.nameOf(op), 3*op.took))
		awaits = append(awaits, func(context.Context) (string, error) { return "too late", nil })
	}
	winner := 0
	if op.mode == modeSelect || op.mode == modeDeadline {
		first, err := work.Select(ctx, members...)
		if err != nil {
			return "", err
		}
		winner = slices.Index(members, first)
		_ = x.ifAlive(func() { x.e.constant("the winner of "+path, winner); x.e.winners[path] = winner })
	}
	value, err := awaits[winner](ctx)
	return trace + value, err
}

// cleanupChild is the path of the child that the cleanup spawns.
const cleanupChild = "compensate"

// cleanUp runs steps, a child and a suspension if the job is canceled. trace and failure are what the
// program has returned.
func (x execution) cleanUp(ctx context.Context, trace string, failure error) error {
	_, canceled := x.run.CancelRequested()
	_, failed := errors.AsType[*work.StepError](failure)
	_ = x.ifAlive(func() { x.e.owesCleanup = canceled || !failed })
	if !canceled {
		return nil
	}
	ctx = context.WithoutCancel(ctx)
	step := func(name string) error {
		_, err := work.Do(ctx, x.run, name, func(ctx context.Context) (any, error) {
			return nil, x.ifAlive(func() {
				x.e.beginStep(ctx, name)
				x.e.constant("what the cleanup saw", fmt.Sprint(trace, failure))
			})
		})
		return err
	}
	if err := step("undo"); err != nil {
		return err
	}
	if _, err := x.spawn(ctx, cleanupChild, cleanupChild, &statement{took: time.Second}).Await(ctx); err != nil {
		return err
	}
	if _, err := work.Timer(ctx, x.run, "cool off", time.Second).Await(ctx); err != nil {
		return err
	}
	return step("undone")
}

// family is what an experiment knows about the job's children and its cancellation.
type family struct {
	// starts counts the starts of each child, by path.
	starts map[string]int
	// children has their records, some time after the job has finished.
	children   []registry.ProcessRecord
	canceledAt time.Time
	// owesCleanup is set once the handler has run, unless it failed before it learned of the request.
	owesCleanup bool
}

// cancel ignores the error of a job that has finished.
func (e *experiment) cancel() {
	if work.Cancel(e.ctx, e.registry, programJob, "") == nil {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.canceledAt = time.Now()
		e.history.WriteString("the job is canceled\n")
	}
}

// runChildren runs the children in a worker that does not die.
func (e *experiment) runChildren() {
	w := work.NewWorker(e.registry, work.WithConcurrency(100), work.WithDrainTimeout(0), work.WithSweepInterval(time.Hour), work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, "child", func(ctx context.Context, run *work.Run, in childInput) (string, error) {
		e.mu.Lock()
		e.starts[in.Path]++
		if !e.canceledAt.IsZero() && time.Now().After(e.canceledAt) && !run.Process().Parent.Detached && in.Path != cleanupChild {
			e.problemf("child %s started after the job was canceled", in.Path)
		}
		e.mu.Unlock()
		if !sleepUnlessDone(ctx, in.Took) {
			return "", ctx.Err()
		} else if in.Fails {
			return "", work.Fail("declined", errors.New(in.Path))
		}
		return "result of " + in.Path, nil
	})
	_ = w.Run(e.ctx)
}

func (e *experiment) collectChildren(t *testing.T) {
	time.Sleep(longestChild + time.Second)
	page, err := e.registry.ListProcesses(t.Context(), registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: programJob}, registry.PageRequest{Size: registry.MaxPageSize})
	check(t, err)
	e.children = page.Items
}

// checkChildren checks what holds whether or not the job was canceled.
func (e *experiment) checkChildren(job work.Job) {
	seen := make(map[string]bool)
	for _, child := range e.children {
		path, state := child.Parent.Name, child.Status.State
		switch {
		case seen[path] || e.starts[path] > 1:
			e.problemf("child %s was registered or started twice", path)
		case !state.Terminal():
			e.problemf("child %s still runs, and the job is %s", path, job.State)
		case state == registry.StateCancelled && (child.Parent.Detached || path == cleanupChild):
			e.problemf("child %s was canceled", path)
		}
		seen[path] = true
	}
}

func (e *experiment) compareChildren(want map[string]*statement) {
	missing := len(want)
	for _, child := range e.children {
		if op := want[child.Parent.Name]; op != nil && op.detached == child.Parent.Detached {
			missing--
		} else if child.Parent.Name != cleanupChild {
			e.problemf("child %+v is not in the program", child.Parent)
		}
	}
	if missing > 0 {
		e.problemf("%d of %d children are missing", missing, len(want))
	}
}

func (e *experiment) checkCleanup() {
	if e.owesCleanup && (!e.recorded["undone"] || e.starts[cleanupChild] != 1) {
		e.problemf("the job is canceled, and its cleanup is incomplete")
	}
}
