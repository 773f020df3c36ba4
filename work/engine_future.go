package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// plainFuture is the engine's state of a [Future].
type plainFuture struct {
	run  *plainRun
	path journal.Path
	// check tells, without I/O, whether resolve would block. resolve waits for the outcome.
	check   func(c *call) progress
	resolve func(ctx context.Context, c *call) (*journal.Entry, error)
	// result decodes an outcome that is no failure.
	result func(ctx context.Context, c *call, outcome *journal.Entry) (any, error)
	// verify, if it is set, rejects a replay whose arguments differ from the recorded ones.
	verify func(c *call, outcome *journal.Entry) error
	// child is the start of a spawned child. empty marks a group that has nothing to wait for.
	child *journal.Entry
	empty bool
	// signalWaits has the path of a wait for a signal, or those of the members of a Join.
	signalWaits []journal.Path

	// The journal's lock guards the rest. err is that of the start, or of an earlier Await.
	err error
	// awaitedIn is the step in which Await returned err.
	awaitedIn *stepRun
	// implied is an outcome that is recorded under another path: the success of a child that follows
	// from the outcome of its group, or the failure of the step that sends a question.
	implied *journal.Entry
	// awaited is set once Await has returned the outcome, and interrupted if that was an interruption.
	awaited, interrupted bool
}

func (r *plainRun) await(ctx context.Context, awaited *future) (any, error) {
	f := awaited.wait.(*plainFuture)
	ctx = unwatched(ctx)
	c := r.enter(ctx, namedCall)
	defer c.leave()
	if err := c.load(ctx); err != nil {
		return nil, err
	}
	if f.interrupted && (f.failedUnrecorded() != nil || f.recorded(c) != nil) {
		f.waitAgain()
	}
	path, replayed := f.path, f.recorded(c) != nil
	outcome, err := f.outcome(ctx, c)
	switch {
	case err == errDryRun:
		return nil, nil
	case err != nil && err == c.stop:
		return nil, c.end(err) // the enclosing step may not be the one that created the future
	case err != nil:
		f.interrupted = f.child != nil && f.err != nil && f.path == path && ctx.Err() != nil
		return nil, err
	}
	ready := f.readiness(c, outcome) // before the members of a group count as awaited
	value, err := f.valueOf(ctx, c, outcome)
	if err != nil && err == c.stop {
		return nil, err
	}
	if !replayed || c.racing != nil {
		c.ready = ready
	}
	if !f.impliedSuccess() {
		if stop := c.receive(ctx, path, outcome, f.firstFailure(c, outcome), replayed); stop != nil {
			return nil, stop
		}
	}
	f.awaited, f.interrupted = true, f.child != nil && f.path == path && outcome.Kind == journal.KindInterrupted
	return value, err
}

func (f *plainFuture) valueOf(ctx context.Context, c *call, outcome *journal.Entry) (any, error) {
	if outcome.Failure() {
		return nil, stepErrorOf(outcome)
	}
	return f.result(ctx, c, outcome)
}

// firstFailure returns the recorded failure that an outcome reports first, or nil.
func (f *plainFuture) firstFailure(c *call, outcome *journal.Entry) *journal.Entry {
	switch {
	case outcome.Path != f.path && outcome == f.implied: // the step has been delayed already
		return nil
	case outcome.Failure():
		return outcome
	case len(outcome.Causes) > 0:
		return c.replay.Outcome(outcome.Causes[0])
	}
	return nil
}

// waitAgain gives the wait for a child a new path, because its interruption stays recorded. Spec 9.15.
func (f *plainFuture) waitAgain() { f.path, f.err, f.interrupted = f.path.NextAwait(), nil, false }

// recorded returns the future's outcome, or nil.
func (f *plainFuture) recorded(c *call) *journal.Entry {
	return cmp.Or(c.replay.Outcome(f.path), f.implied)
}

// adopt makes the recorded failure of an inner step the future's outcome. It returns any other error.
func (f *plainFuture) adopt(c *call, err error) error {
	if failed, ok := err.(*StepError); ok {
		if f.implied = c.replay.Outcome(failed.path); f.implied != nil {
			return nil
		}
	}
	return err
}

// failedUnrecorded returns the error of the future's start, or of an Await that recorded nothing.
func (f *plainFuture) failedUnrecorded() error {
	if f.awaitedIn != nil && f.awaitedIn.returned {
		f.err, f.interrupted = nil, false // an interruption that was not recorded ends with the run of its step
	}
	return f.err
}

func (f *plainFuture) outcome(ctx context.Context, c *call) (outcome *journal.Entry, err error) {
	if err = f.awaitTurn(ctx, c); err == errWithheld {
		err = c.interruptionError(ctx, &journal.Entry{Path: f.path})
	}
	if err != nil {
		return nil, err
	}
	if c.resolving[f.path] {
		if err := c.block(context.WithoutCancel(ctx), &wait{ready: func() bool { return !c.resolving[f.path] }}); err != nil {
			return nil, err
		}
	}
	if outcome, err = f.recorded(c), f.failedUnrecorded(); err != nil || outcome != nil {
		return outcome, err
	}
	if err = c.mayProceed("await " + string(f.path)); err == nil {
		outcome, err = f.conclude(ctx, c)
	}
	switch {
	case err == errInterrupted:
		err = c.interrupt(ctx, &journal.Entry{Path: f.path}, false)
	case err == ErrWaiting && ownDeadline(ctx, c.step.ctx):
		c.run.WarnOnce("a context deadline does not limit a wait that suspends the job: use work.Select with a work.Timer", "step", f.path.String())
	}
	f.err, f.awaitedIn = err, c.step
	return outcome, err
}

// conclude waits for the outcome and records it.
func (f *plainFuture) conclude(ctx context.Context, c *call) (outcome *journal.Entry, err error) {
	if c.resolving == nil {
		c.resolving = make(map[journal.Path]bool)
	}
	c.resolving[f.path] = true
	defer func() { delete(c.resolving, f.path); c.notify() }()
	for err = errChildContinued; err == errChildContinued; {
		// prepare may record that an earlier wait for the same group was interrupted.
		if err = c.prepare(ctx, ""); err == nil && f.recorded(c) == nil {
			outcome, err = f.resolve(ctx, c)
			err = f.adopt(c, err)
		}
		if _, interrupted := err.(*StepError); interrupted && ctx.Err() != nil {
			err = errInterrupted // a replay may not reach the inner step, so the wait needs an outcome of its own
		}
		// A group on another goroutine may have recorded a child meanwhile.
		if recorded := f.recorded(c); err == nil && recorded != nil {
			return recorded, nil
		}
		if err == nil {
			outcome.Path = f.path
			err = c.record(ctx, outcome)
		}
	}
	if err == nil {
		c.passedOutcome(f.path)
	}
	return outcome, err
}

// errPending ends the resolution of a group's member that would block, or that has skipped the value
// which made it look ready.
var errPending = errors.New("the future is not ready")

// advance records the outcome of a group's member if that is possible without blocking.
func (f *plainFuture) advance(ctx context.Context, c *call) error {
	if c.resolving[f.path] || f.empty || f.err != nil || f.recorded(c) != nil {
		return nil
	}
	defer func(was bool) { c.probing = was }(c.probing)
	c.probing = true
	if _, err := f.conclude(ctx, c); err != errPending {
		return err
	}
	return nil
}

// progress returns the state of a group's member.
func (f *plainFuture) progress(c *call) progress {
	if f.empty || f.err == errDryRun {
		return progress{done: true}
	}
	if outcome := f.recorded(c); outcome != nil {
		p := progress{done: true, failed: outcome.Failure() || len(outcome.Causes) > 0}
		if !f.awaited {
			p.Readiness = f.readiness(c, outcome)
		}
		return p
	}
	if f.err != nil {
		return progress{actionable: true} // the group returns the error
	}
	p := f.check(c)
	if c.resolving[f.path] && f.child == nil { // another goroutine is about to record it
		p.done, p.actionable = false, false
	}
	return p
}

// readiness returns since when the future had been ready for its recorded outcome.
func (f *plainFuture) readiness(c *call, outcome *journal.Entry) journal.Readiness {
	recorded := c.replay.Readiness(outcome)
	if outcome.Kind != journal.KindJoined || f.child != nil {
		return recorded
	}
	// A group records only the time, because a continue changes sequences.
	if members := f.check(c); members.ReadyMs == recorded.ReadyMs {
		return members.Readiness
	}
	return recorded
}

// ownDeadline reports whether ctx has a deadline that it did not inherit from outer.
func ownDeadline(ctx, outer context.Context) bool {
	deadline, has := ctx.Deadline()
	inherited, _ := outer.Deadline()
	return has && !deadline.Equal(inherited)
}

// create claims the future's name, and calls start unless the outcome is recorded, or the start of a timer or
// signal wait.
func (f *plainFuture) create(ctx context.Context, run *plainRun, name string, kind journal.Kind, start func(c *call) error) future {
	c := run.enter(ctx, namedCall)
	defer c.leave()
	f.run, f.path = run, c.scope.Child(name)
	if kind == journal.KindListen {
		f.signalWaits = []journal.Path{f.path}
		c.step.signals.created(f.path)
	}
	if kind == journal.KindSpawn {
		defer func() { c.noteDropped(ctx, name, f.err) }()
	}
	if f.err = c.load(ctx); f.err != nil {
		return f.public()
	}
	outcome, err := c.claim(ctx, c.step.path, f.path, kind)
	started := c.replay.Start(f.path)
	if kind == journal.KindSpawn && err == nil {
		f.child = started
	}
	if err == nil && f.verify != nil {
		err = f.verify(c, outcome)
	}
	if err == nil && outcome == nil && (started == nil || kind == journal.KindSpawn) {
		err = f.adopt(c, start(c))
	}
	f.err = err
	if err == errInterrupted {
		f.err = c.interrupt(ctx, &journal.Entry{Path: f.path}, false)
	}
	return f.public()
}

func (f *plainFuture) public() future {
	public := future{engine: f.run, wait: f}
	if f.child != nil {
		public.childID = f.child.Child
	}
	return public
}

// recordStart records the start of a wait, or of a question's round.
func (c *call) recordStart(ctx context.Context, entry *journal.Entry) error {
	err := c.mayProceed(string(entry.Path))
	if err == nil {
		err = c.skipInDryRun(ctx, entry.Path.String(), entry.Path)
	}
	if err == nil {
		err = c.prepare(ctx, "")
	}
	if err == nil {
		err = c.record(ctx, entry)
	}
	return err
}

// takenValue decodes the signal or answer that an outcome refers to.
func (c *call) takenValue(t reflect.Type, outcome *journal.Entry) (any, error) {
	taken := c.replay.Taken(outcome)
	if taken == nil {
		return nil, c.missing(outcome.Path, "signal or answer")
	}
	return c.decodeReceived(t, outcome.Path, &journal.Entry{Name: outcome.Name, Sequence: outcome.Sequence, Value: taken.Sent()})
}

// awaitSignal blocks until the wait is offered a signal that decodes. The caller marks that as taken.
func (c *call) awaitSignal(ctx context.Context, t reflect.Type, check func(*call) progress) (progress, any, error) {
	for {
		p, err := c.awaitReady(ctx, check)
		if err != nil {
			return p, nil, err
		}
		value, err := c.decode(t, p.Offer.Value)
		if err == nil {
			return p, value, nil
		}
		c.replay.Reserve(p.Offer)
		if err = c.skip(ctx, p.Offer, fmt.Errorf("cannot decode signal %q into %T: %w", p.Offer.Name, reflect.Zero(t).Interface(), err)); err != nil {
			c.replay.Release(p.Offer)
			return p, nil, err
		}
		if c.probing {
			return p, nil, errPending
		}
	}
}

// awaitEvent blocks for a time, a signal, an answer or a child.
func (c *call) awaitEvent(ctx context.Context, w *wait) error {
	if c.probing && !w.ready() {
		return errPending
	}
	if err := c.prepare(ctx, ""); err != nil {
		return err
	}
	return c.block(ctx, w)
}

// skip records that a signal or answer does not decode, so that it cannot block the job.
func (c *call) skip(ctx context.Context, offer *journal.Entry, why error) error {
	// A deprecated wait does not record what it took. If the job has moved past this value, it did
	// decode once, and the fault is in the new code.
	if !c.named && c.replay.MovedPast(offer) {
		return why
	}
	c.run.LogAfterUnlock(slog.LevelWarn, "skipping a signal or answer that does not decode", "error", why)
	return c.record(ctx, jobs.Skipped(offer, why.Error()))
}
