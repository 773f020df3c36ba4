package workflow

import (
	"container/list"
	"context"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// Future is a call, a branch, or a group of futures.
type Future struct {
	// Err is why a call was given up, or the error of a branch.
	Err error
	// order numbers the futures of a workflow as they become done. It is 0 until then.
	order  int
	failed bool
	// observed means that workflow code has awaited it, and lost that the latest such wait has ended first.
	observed, lost bool
	// owner is the future of the branch that has started it, or nil in the workflow's own function.
	owner   *Future
	call    *Call
	waiters []*waiter
	groups  []*Future

	// A group is done when no member remains or, unless it settles, when one has failed.
	members   []*Future
	remaining int
	settles   bool
	// path is that of a group in a journal without turns.
	path journal.Path
}

// waiter is a branch that awaits the first of some futures.
type waiter struct {
	branch  *branch
	futures []*Future
	element *list.Element
	unwatch func()
	woken   bool
}

// Done reports whether awaiting the future would return at once.
func (f *Future) Done() bool { return f.order > 0 }

// Path returns that of the future's call, or "" for a branch or group.
func (f *Future) Path() journal.Path {
	if f.call == nil {
		return ""
	}
	return f.call.Path
}

// Failed reports whether the future is done, and has an error.
func (f *Future) Failed() bool { return f.failed }

func (f *Future) isAwaited() bool {
	return !f.Done() && (len(f.waiters) > 0 || slices.ContainsFunc(f.groups, (*Future).isAwaited))
}

func (w *Workflow) resolve(f *Future, failed bool) {
	w.finished++
	f.order, f.failed = w.finished, failed
	waiters := f.waiters
	f.waiters = nil
	for _, waiting := range waiters {
		if !waiting.woken { // a select may have the future twice
			w.wake(waiting)
		}
	}
	for _, group := range f.groups {
		w.index.prune(f, group)
		w.countMember(group, f)
	}
}

func (w *Workflow) countMember(group, member *Future) {
	group.remaining--
	w.waitsChanged = w.waitsChanged || member.call == nil
	if !group.Done() && (group.remaining == 0 || member.failed && !group.settles) {
		w.resolve(group, slices.ContainsFunc(group.members, (*Future).Failed))
	}
}

func (w *Workflow) wake(waiting *waiter) {
	for _, f := range waiting.futures {
		f.waiters = slices.DeleteFunc(f.waiters, func(other *waiter) bool { return other == waiting })
		w.index.prune(f, nil)
	}
	waiting.woken = true
	waiting.unwatch()
	w.waiters.Remove(waiting.element)
	w.ready = append(w.ready, waiting.branch)
}

// Select returns the index of the future that was done first. It returns an error if ctx is done before any is.
func (w *Workflow) Select(ctx context.Context, futures ...*Future) (int, error) {
	if firstDone(futures) < 0 && ctx.Err() == nil {
		w.awaitAny(ctx, futures)
	}
	if context.Cause(ctx) != errEnded {
		for _, f := range futures {
			f.observe()
		}
	}
	first := firstDone(futures)
	// A future that has ended together with the context has not won.
	if first < 0 || len(futures) > 1 && ctx.Err() != nil && IsAbort(futures[first].Err) {
		return 0, w.rejectIfDone(ctx)
	}
	return first, nil
}

// AwaitStep needs no context, since a step is given up with that of its call.
func (w *Workflow) AwaitStep(c *Call) {
	if !c.Done() {
		w.awaitAny(context.Background(), []*Future{&c.Future})
	}
}

func (w *Workflow) awaitAny(ctx context.Context, futures []*Future) {
	waiting := &waiter{branch: w.current, futures: futures}
	waiting.element = w.waiters.PushBack(waiting)
	waiting.unwatch = w.watches.add(ctx, func() { w.wake(waiting) })
	for _, f := range futures {
		f.waiters = append(f.waiters, waiting)
		w.waitsChanged = w.waitsChanged || f.members != nil || f.call != nil && f.call.Kind != journal.KindResult
	}
	if w.index != nil {
		w.index.unindexed = append(w.index.unindexed, waiting)
	}
	w.block()
}

func firstDone(futures []*Future) int {
	first := -1
	for i, f := range futures {
		if f.Done() && (first < 0 || f.order < futures[first].order) {
			first = i
		}
	}
	return first
}

// Join returns the group of some futures.
func (w *Workflow) Join(members []*Future, settles bool) *Future {
	group := &Future{members: members, remaining: len(members), settles: settles}
	if len(members) == 0 {
		w.resolve(group, false)
	}
	for _, member := range members {
		if member.Done() {
			w.countMember(group, member)
		} else {
			member.groups = append(member.groups, group)
		}
	}
	return group
}

// Go starts a branch, which first runs when the caller waits.
func (w *Workflow) Go(ctx context.Context, fn func() error) *Future {
	f := &Future{owner: w.current.future}
	w.startBranch(w.current.item, f, fn, func(err error) {
		f.Err = err
		w.warnOfFailedCleanup(ctx, err)
		if err != nil && ctx.Err() == nil && !IsAbort(err) {
			w.failedBranches = append(w.failedBranches, f)
		}
		w.resolve(f, err != nil)
	})
	return f
}

// awaitedCall is a call that some branch is awaiting, alone or as the member of a group.
type awaitedCall struct {
	*Call
	group *Future
}

// awaitedCalls returns a slice that is valid until its next call.
func (w *Workflow) awaitedCalls() []awaitedCall {
	w.awaited = w.awaited[:0]
	for element := w.waiters.Front(); element != nil; element = element.Next() {
		w.awaited = appendAwaited(w.awaited, element.Value.(*waiter).futures, nil)
	}
	return w.awaited
}

func appendAwaited(calls []awaitedCall, futures []*Future, group *Future) []awaitedCall {
	defersSignals := group.defersSignals()
	for _, f := range futures {
		switch {
		case f.Done(), defersSignals && f.call != nil && f.call.Kind == journal.KindListen:
		case f.call != nil:
			calls = append(calls, awaitedCall{f.call, group})
		default:
			calls = appendAwaited(calls, f.members, f)
		}
	}
	return calls
}

// defersSignals reports whether f is a group with an open branch or inner group. If that failed later, the
// caller would never get the signals.
func (f *Future) defersSignals() bool {
	return f != nil && slices.ContainsFunc(f.members, func(member *Future) bool { return member.call == nil && !member.Done() })
}
