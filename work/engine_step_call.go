package work

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// call is one call of a step, wait or version marker. It holds the journal's lock from enter to
// leave.
type call struct {
	baseCall
	*pass
	// step is the function that made the call, and scope is where its name is resolved.
	step  *stepRun
	scope journal.Path
	// item is nil outside a Map.
	item *mapItem
	// misuse is a fault in the handler's code that the call will report.
	misuse error
	// fresh is the number of the first read of the journal that starts after the call did.
	fresh uint64
	// probing is set while a group advances a member, which must not block.
	probing bool

	began time.Time
	// wasLive means that the caller's context was not done then.
	wasLive bool
	// overlapped means that the function had another call in progress then, and overlapsBefore was its count.
	overlapped     bool
	overlapsBefore int
	// mustStore is how many events of the trace have to be stored before the call's step runs.
	mustStore int
	// racing is the turn of a wait that is ready, and ready when one that got its outcome in this call was.
	racing *turn
	ready  journal.Readiness
}

// stepRun is one run of a step's function, or of the handler.
type stepRun struct {
	stepFunction
	pass   *pass
	parent *stepRun
	frame  *journal.Frame
	// succeeded means that it has returned without an error.
	succeeded bool
	// interrupted has the inner interruptions that are not recorded yet.
	interrupted []interruption
	// signals says which signals it has got.
	signals signalWaits
	// maps has its calls of Map that have not returned.
	maps []*mapSlots
	ordering
	reactions
}

type interruption struct {
	*journal.Entry
	started bool
}

const (
	namedCall      = true
	deprecatedCall = false
)

// enter starts a call. The caller must defer leave, and then call load.
func (r *plainRun) enter(ctx context.Context, named bool) *call {
	j := &r.Journal
	j.Lock()
	s := plainScopeOf(ctx)
	if s.step == nil || s.step.pass.run != r {
		s.step = &r.pass.root
	}
	c := s.step.newCall(named)
	c.scope, c.fresh = s.path, j.Reads+1
	c.place()
	c.caller = c.step
	if s.item != nil && s.item.slots.step == c.step {
		c.item = s.item
	}
	for item := range c.item.chain {
		item.calls++
	}
	c.endReactions()
	c.pass.hasNamedCalls = c.pass.hasNamedCalls || named
	c.began, c.wasLive, c.cleanup = time.Now(), ctx.Err() == nil, r.cancelDelivered()
	c.withoutCancel = unwatched(ctx).Done() == nil
	c.overlapped = c.step.calls > 0
	if c.overlapped {
		c.concurrent = true
		c.step.overlaps++
	}
	c.overlapsBefore = c.step.overlaps
	// An inner call is in flight instead of the step that makes it.
	c.step.calls++
	if c.step.calls > 1 || c.step.parent == nil {
		c.inFlight++
	}
	return c
}

// place corrects or rejects a call whose context does not lead to the step that makes it.
func (c *call) place() {
	for c.step.returned {
		c.step, c.scope = c.step.parent, c.step.parent.path
		if c.named {
			c.misuse = errReturned
		}
	}
	if len(c.running) > c.step.depth && inspectStack().steps > c.step.depth {
		for s := range c.running {
			if s.depth == len(c.running) { // every other running step encloses it
				c.step, c.scope = stepRunOf(s), s.path
			}
		}
		if c.named {
			c.misuse = Fail(FailureInvalidStep, fmt.Errorf("a call inside step %q was given an outer context: pass on the context that the step's function received", c.scope))
		}
	}
	for s := c.step; c.named && c.misuse == nil && s.parent != nil; s = s.parent {
		if s.path == "" {
			c.misuse = Fail(FailureInvalidStep, errors.New("a named step or wait is inside a work.Step whose name is used more than once: change the outer step to work.Do first"))
		}
	}
}

func (c *call) leave() {
	c.leaveRace()
	c.unwindForRestart()
	c.over.Store(true)
	for item := range c.item.chain {
		item.calls--
	}
	s := c.step
	s.calls--
	if s.calls > 0 || s.parent == nil || s.returned {
		c.removeInFlight()
	}
	if s.calls == 0 && (s.returned || c.stop != nil) {
		c.notify()
	}
	c.run.Journal.Unlock()
}

// load makes the journal available to the call.
func (c *call) load(ctx context.Context) error {
	switch m := c.step.meter; {
	case m != nil && m.Once && c.misuse == nil:
		return c.end(Fail(FailureInvalidStep, fmt.Errorf("step %q runs at most once, so it cannot make steps, spawn children or wait: move those out of it", c.step.path)))
	case c.step.transactional && c.misuse == nil:
		return c.end(Fail(FailureInvalidStep, fmt.Errorf("step %q runs in a transaction, so it cannot make steps, spawn children or wait: move those out of it", c.step.path)))
	case c.misuse == errReturned:
		return c.misuse
	case c.misuse != nil:
		return c.end(c.misuse)
	}
	if err := c.read(ctx, 1); err != nil {
		return err
	}
	if c.replay == nil {
		c.startReplay()
	}
	if c.stop == nil {
		c.warnOfFailedStep()
	}
	return nil
}

// mayProceed is called before anything that the journal does not have yet. key identifies the call
// across passes.
func (c *call) mayProceed(key string) error {
	delete(c.expected, key)
	if c.stop == ErrWaiting {
		c.noteLate(key)
	}
	return c.stopError()
}

// errInterrupted reports that the caller's context has interrupted a named call.
var errInterrupted = errors.New("the caller's context is done")

// prepare is called before a step's function runs, or before a wait starts or blocks. step is the
// step's name, or empty for a wait. Errors: errInterrupted, and those that end the attempt.
func (c *call) prepare(ctx context.Context, step string) error {
	if err := c.registerPending(ctx); err != nil {
		return c.end(err)
	}
	err := c.prepareStart(ctx, step)
	if err == nil && step != "" {
		err = c.checkTotalTimeout(ctx)
	}
	return err
}

// prepareStart is prepare for a call that does not depend on the children that were spawned before it.
func (c *call) prepareStart(ctx context.Context, step string) error {
	c.goLive()
	c.run.Journal.FlushDeferred()
	if j := &c.run.Journal; c.named && j.Stale() {
		if err := c.read(ctx, j.Reads+1); err != nil {
			return err
		}
	}
	if err := c.checkStart(ctx); err != nil {
		return err
	}
	if err := c.awaitAlignment(step); err != nil {
		return err
	}
	why := proceeding
	if step != "" {
		why = startingStep
	}
	if err := c.recordInterruptions(ctx, c.step, why); err != nil {
		return err
	}
	// The wait must not count against the step's timeout, and the attempt may have to stop meanwhile.
	if step != "" && c.run.Slot.HasLent.Load() {
		c.run.Journal.Unlocked(c.run.ReclaimSlot)
	}
	return c.checkStart(ctx)
}

// checkStart returns errInterrupted, or the error that has ended the attempt, if there is a reason not to start.
func (c *call) checkStart(ctx context.Context) error {
	if err := c.stopError(); err != nil || !c.named || ctx.Err() == nil {
		return err
	}
	return errInterrupted
}

// checkEventLimit keeps a step from running if its result could not be recorded.
func (c *call) checkEventLimit(name string) error {
	if events := c.run.Journal.Read; events >= registry.MaxEventsPerProcess {
		return c.workerError(c.run.unstorableResult(name, fmt.Errorf("the job has %d events, which is the limit", events)))
	}
	return nil
}

// record stores an entry. Failures are stored one at a time, so that the journal has them in the
// order in which the handler gets them.
func (c *call) record(ctx context.Context, entry *journal.Entry) error {
	if j := &c.run.Journal; entry.Failure() {
		return j.Exclusively(c.run.failing, func() error { return c.write(ctx, entry) })
	}
	return c.write(ctx, entry)
}

func (c *call) write(ctx context.Context, entry *journal.Entry) error {
	if err := c.settlePending(ctx, entry); err != nil {
		return err
	}
	entry.Cleanup = (c.cleanup || c.withoutCancel) && entry.HasEffect()
	if entry.Large == nil {
		c.written, c.writtenValue = entry, entry.Value
	}
	return c.writeError(entry, c.run.record(ctx, entry))
}

// interrupt returns the error of a call whose context is done. It is recorded only if the function
// that made the call carries on, so that a handler which returns it can be retried.
func (c *call) interrupt(ctx context.Context, entry *journal.Entry, started bool) error {
	err := c.interruptionError(ctx, entry)
	c.step.interrupted = append(c.step.interrupted, interruption{entry, started})
	c.note(c.step, journal.Event{Type: journal.GaveUp, Path: entry.Path, Overlapped: c.overlapping(), Deadline: entry.Deadline})
	return err
}

// interruptionError makes an entry an interruption, and returns its error.
func (c *call) interruptionError(ctx context.Context, entry *journal.Entry) error {
	entry.Kind, entry.Deadline = journal.KindInterrupted, timedOut(ctx)
	entry.Error = &journal.Error{Code: FailureInterrupted, Message: journal.Truncate(context.Cause(ctx).Error())}
	c.canceled = c.canceled || c.run.StopRequested()
	return stepErrorOf(entry)
}

// recordReason is why interruptions are recorded.
type recordReason int

const (
	// proceeding is a wait or a successful return.
	proceeding recordReason = iota
	startingStep
	// failingPermanently needs only the interruptions that may have had an effect.
	failingPermanently
)

func (c *call) recordInterruptions(ctx context.Context, s *stepRun, why recordReason) error {
	if len(s.interrupted) == 0 {
		return nil
	}
	j := &c.run.Journal
	return j.Exclusively(c.run.failing, func() error {
		// An entry leaves the list after its write, so that other goroutines wait for that too.
		for ; len(s.interrupted) > 0; s.interrupted = slices.Delete(s.interrupted, 0, 1) {
			if next := s.interrupted[0]; next.started || why != failingPermanently {
				next.Followed = why == startingStep
				if err := c.write(ctx, next.Entry); err != nil {
					return c.end(err)
				}
			}
		}
		return nil
	})
}

// The delay of a failure is rankDelay for each concurrent failure before it, up to maxRankDelay.
const (
	rankDelay    = 50 * time.Millisecond
	maxRankDelay = time.Second
)

// delayFailure delays a failure whose place the trace does not have. An errgroup reports the first error
// that it sees, so a failure that lost this race waits for the winner to cancel its context.
func (c *call) delayFailure(ctx context.Context, entry *journal.Entry) {
	// Any two children may have failed concurrently, so a loop over many would be delayed for each.
	if entry.Child != "" && inspectStack().handler {
		return
	}
	delay := min(time.Duration(c.replay.Rank(entry.Path))*rankDelay, maxRankDelay-rankDelay)
	if entry.Kind == journal.KindInterrupted && !entry.Deadline {
		delay = maxRankDelay
	}
	if done := ctx.Done(); delay > 0 && done != nil && done != c.step.ctx.Done() {
		c.run.Journal.Unlocked(func() { retry.Sleep(ctx, c.run.worker.plain.delays.scale(delay)) })
	}
}

// errDryRun makes a call of a dry run return a zero value.
var errDryRun = errors.New("the step was not run")

// skipInDryRun takes the place of a step or wait that is not recorded, in a dry run or a deploy
// check. It returns nil in any other run.
func (c *call) skipInDryRun(ctx context.Context, name string, path journal.Path) error {
	if c.run.worker.checking != nil {
		return c.waitInCheck(ctx, name, path)
	}
	dry := c.run.worker.dryRun
	if dry == nil {
		return nil
	}
	resumes := path != "" && c.replay.Started(path)
	if resumes {
		c.replay.Settle(path)
	}
	// On the fake clock this returns when all other goroutines have replayed what they can.
	c.run.Journal.Unlocked(func() { time.Sleep(time.Nanosecond) })
	_, inFlight := c.orderOf(c.step).CalledEarlier(path)
	if !resumes && dry.WouldRun(name, !inFlight && len(c.replay.Unreached()) > 0) {
		return errDryRun
	}
	return c.block(context.WithoutCancel(ctx), &wait{Condition: jobs.Condition{Signals: []string{name}}, ready: func() bool { return false }})
}
