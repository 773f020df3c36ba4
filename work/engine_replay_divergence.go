package work

import (
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides what happens when a replay leaves the trace: the handler restarts, the attempt
// diverges, or the missing calls are waived. Spec 9.12 and 9.13.

// replayMode says how closely a replay repeats the timing of the first run.
type replayMode int

const (
	instant replayMode = iota
	withholding
	paced
)

// replaying is the part of a pass that knows how its timing has differed from the first run.
type replaying struct {
	mode replayMode
	// instantlyGivenUp means that a context was live although it had been done in the first run, and
	// overdue that an outcome came later than in that run. Either can change what a native timeout does.
	instantlyGivenUp, overdue bool
	// deliveredEarly means that an early call has got its outcome ahead of a missing event.
	deliveredEarly bool
	// repeatedTimeouts is how long the instant mode has waited for contexts to end.
	repeatedTimeouts time.Duration
	// waived has the calls whose wait has expired.
	waived []journal.Path
	// removed has the names that another job has missed too. The pass waits for only one call of each.
	removed []string
}

// restart stops a pass, so that the handler runs again in another mode.
type restart struct {
	mode replayMode
	// deadline is when the steps that are still running are canceled.
	deadline time.Time
}

// longestRestartDelay bounds the wait for those steps, because one may run until the handler cancels it.
const longestRestartDelay = time.Minute

func (restart) Error() string {
	return "the handler restarts, because its replay did not make the recorded calls"
}

// strict reports whether the pass may start nothing new while a recorded call is missing.
func (p *pass) strict() bool { return p.run.trace.Strict && !p.run.cancelDelivered() }

// unordered reports whether the handler may skip any recorded call, because it has a canceled context
// where the first run had none.
func (p *pass) unordered() bool {
	if !p.run.trace.Strict {
		return p.run.StopRequested()
	}
	return !p.caughtUp && p.run.cancelDelivered()
}

// restartIfTimingDiffers restarts the handler if the timing of this pass may have changed its path.
func (c *call) restartIfTimingDiffers() error {
	if c.instantlyGivenUp && c.mode == instant {
		return c.restartIn(withholding)
	}
	if err := c.restartIfTimeoutWon(func(*turn) bool { return true }); err != nil {
		return err
	}
	// A strict job is paced before it diverges, so it can wait and see.
	if c.mode == paced || c.strict() {
		return nil
	}
	finishedEarly := c.deliveredEarly && c.step.calls <= 1
	if finishedEarly || c.overdue || slices.ContainsFunc(c.step.turns, (*turn).overdue) {
		return c.restartIn(paced)
	}
	return nil
}

// restartIfTimeoutWon restarts the handler if the caller may have stopped waiting for a goroutine of its own: this
// is its first call since that goroutine's, whose outcome is overdue. Nothing else shows of a select with time.After.
func (c *call) restartIfTimeoutWon(suspect func(*turn) bool) error {
	s := c.step
	if len(s.turns) == 0 {
		return nil
	}
	if s.lastCalls == nil {
		s.lastCalls = make(map[string]time.Time)
	}
	caller := currentGoroutine()
	previous := s.lastCalls[caller]
	s.lastCalls[caller] = time.Now()
	var losers []*turn
	for _, t := range s.turns {
		if t.creator == caller && !t.began.Before(previous) && t.wasReceived() && t.overdue() && suspect(t) {
			losers = append(losers, t)
		}
	}
	if losers == nil {
		return nil
	}
	return c.restartAfterTimeout(losers...)
}

// maxTimeoutRestarts is how many passes of an attempt a timeout may end, after the one that makes it paced.
const maxTimeoutRestarts = 3

// restartAfterTimeout is called when a native timeout has won against outcomes that an earlier run received.
func (c *call) restartAfterTimeout(losers ...*turn) error {
	r := c.run
	withheld := losers[0].withheld // otherwise a read or a download was slow
	if withheld && c.mode != paced {
		return c.restartIn(paced)
	}
	r.timeoutRestarts++
	switch {
	case c.strict() && r.timeoutRestarts >= maxTimeoutRestarts:
		return c.abort(Code(rules.FailureReplayRestarted, fmt.Errorf("a timeout keeps firing while the replay withholds %q: "+
			"move delays and slow code into steps, in all branches", losers[0].path)))
	case r.timeoutRestarts > maxTimeoutRestarts:
		return nil
	case withheld && !c.strict(): // the job cannot stop, so it gives up the order of these outcomes
		if r.expedited == nil {
			r.expedited = make(map[journal.Path]bool)
		}
		for _, t := range losers {
			r.expedited[t.path] = true
		}
	}
	return c.restartIn(c.mode)
}

// mayPace reports whether a paced pass would repeat the time before an outcome.
func (p *pass) mayPace(t *turn) bool {
	return t.Event == nil || p.strict() || durationOf(t.Event.AtMs) < longestDelayOutsideSteps
}

func (c *call) restartIn(mode replayMode) error {
	if jobs.AtMostOnce(&c.run.Process) {
		return nil
	}
	return c.end(restart{mode, time.Now().Add(min(longestRestartDelay, c.run.LongestWait(0)/2))})
}

// unwindForRestart cancels a handler that has to restart, once its running steps have finished: they would
// run again. No call returns before that, since its error could make an errgroup cancel them.
func (p *pass) unwindForRestart() {
	again, restarts := p.stop.(restart)
	if !restarts {
		return
	}
	for p.root.ctx.Err() == nil && time.Now().Before(again.deadline) && p.stepMayFinish() {
		p.sleepUnlocked(p.root.ctx, nil, nil, min(time.Until(again.deadline), recheckInterval))
	}
	p.cancel(again)
}

// stepMayFinish reports whether a step of a stopped pass can still get a result.
func (p *pass) stepMayFinish() bool {
	for s := range p.running {
		if s.calls == 0 && !s.stopped && s.ctx.Err() == nil {
			return true
		}
	}
	return false
}

// abort ends the pass, and cancels the branches that make no call.
func (c *call) abort(reason error) error {
	err := c.end(reason)
	c.cancel(err)
	return err
}

// expire handles a missing event for which a turn has waited in vain.
func (c *call) expire(owner *stepRun, gap *journal.Gap, t *turn) error {
	if gap.Strict && c.run.StopRequested() {
		c.endPrelude() // nothing may block a cleanup
		return nil
	}
	// That this turn is overdue says nothing, but an instant interruption may have cost the call.
	if c.instantlyGivenUp && c.mode == instant {
		if err := c.restartIn(withholding); err != nil {
			return err
		}
	}
	for _, waiting := range c.step.turns {
		waiting.withheld = waiting.withheld && gap.Strict && !gap.Skippable
	}
	if c.mayBeRemoved(gap) {
		c.removed = append(c.removed, gap.Path.Name())
	}
	if gap.Skippable || c.mayBeRemoved(gap) {
		owner.order.Waive(gap.Position + 1)
		c.notify()
		return nil
	}
	if gap.Strict {
		return c.diverge(c.step.heldCall(), recordedCall(gap), c.step.orderAdvice()+c.strayAdvice(owner, gap))
	}
	paths := owner.order.Waive(t.Position)
	c.waived = append(c.waived, paths...)
	message := fmt.Sprintf("the replay stopped waiting for the recorded call %q, and may take another path than the first run%s", gap.Path, c.step.orderAdvice())
	c.run.LogAfterUnlock(slog.LevelWarn, "replay timed out waiting for a recorded call", "step", gap.Path.String())
	if err := c.run.storeTrace(c.step.ctx, c.run.trace.Len()); err != nil {
		return c.end(err)
	}
	if err := c.run.record(c.step.ctx, journal.Warning(rules.WarningReplayTimeout, message)); !retry.StateFull(err) {
		return c.workerError(err)
	}
	return nil
}

// heldCall describes what a function has done instead of a missing call.
func (o *ordering) heldCall() string {
	for _, t := range o.turns {
		if t.kind == callTurn {
			return fmt.Sprintf("the new call %q", t.path)
		}
	}
	return fmt.Sprintf("only a wait for %q", o.turns[0].path)
}

// orderAdvice is empty unless the function is waiting in a recorded call that it has made too early.
func (o *ordering) orderAdvice() string {
	for _, t := range o.turns {
		if called, _ := o.order.Early(t.path); called != nil {
			return fmt.Sprintf(". The recorded call %q came out of order. Unless the code has changed, the usual causes are "+
				"a loop over a map and a semaphore: sort the keys, and limit concurrency with work.Map", t.path)
		}
	}
	return ""
}

func recordedCall(gap *journal.Gap) string { return fmt.Sprintf("the recorded call %q", gap.Path) }

// diverge ends the attempt of a strict job, unless a paced pass has yet to be tried.
func (c *call) diverge(found, missing, moreAdvice string) error {
	if c.mode != paced && !c.run.attemptEndsSoon() {
		if err := c.restartIn(paced); err != nil {
			return err
		}
	}
	advice := "make the same calls in every run, and branch on run.HandlerVersion() to change them"
	if c.run.attemptEndsSoon() {
		advice += "; or else the replay needs longer than the attempt timeout, so move delays and timeouts into steps"
	}
	return c.abort(Code(FailureReplayDiverged, fmt.Errorf("the replay found %s, and %s is missing: %s%s", found, missing, advice, moreAdvice)))
}

// checkComplete is called when a function has returned. final means that no further run would follow.
func (c *call) checkComplete(s *stepRun, final bool) error {
	if c.stop != nil || c.unordered() || c.run.abortReason() != nil {
		return nil
	}
	missing := c.orderOf(s).MissingCall()
	if missing == nil {
		return nil
	}
	required := missing.Strict && !missing.Skippable && c.strict()
	retried := !final && c.run.cleansUp() && !jobs.AtMostOnce(&c.run.Process)
	if required && c.run.StopRequested() && s.parent == nil && !retried {
		c.endPrelude()
		return c.restartIn(c.mode) // the handler has yet to clean up
	}
	if err := c.restartIfTimingDiffers(); err != nil || !required || !final || c.run.StopRequested() {
		return err
	}
	if s.parent == nil {
		return c.diverge("the end of the handler", recordedCall(missing), c.strayAdvice(s, missing))
	}
	return c.diverge(fmt.Sprintf("the end of step %q", s.path), recordedCall(missing), c.strayAdvice(s, missing))
}

// mayBeRemoved reports whether a missing call needs only a short wait. It needs some, because the job that
// missed it before may just have taken another path.
func (p *pass) mayBeRemoved(gap *journal.Gap) bool {
	return !gap.Strict && gap.Type == journal.Called && p.run.worker.plain.removed.has(p.run.Kind(), gap.Path)
}

// learnRemovedCalls is called when the pass is over.
func (p *pass) learnRemovedCalls() {
	for _, path := range p.waived {
		if !p.replay.Reached(path) {
			p.run.worker.plain.removed.add(p.run.Kind(), path)
		}
	}
}

// removedCalls has the names for which a lenient replay has waited in vain, and that no handler has
// called since. A deploy has removed them, so the other jobs of their kind need not wait long.
type removedCalls struct {
	mu    sync.RWMutex
	names map[[2]string]bool
}

// maxRemovedCalls bounds the memory for names that contain IDs.
const maxRemovedCalls = 1000

func (r *removedCalls) add(kind string, path journal.Path) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.names == nil || len(r.names) == maxRemovedCalls {
		r.names = make(map[[2]string]bool)
	}
	r.names[[2]string{kind, path.Name()}] = true
}

func (r *removedCalls) has(kind string, path journal.Path) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.names[[2]string{kind, path.Name()}]
}

func (r *removedCalls) forget(kind string, path journal.Path) {
	if r.has(kind, path) {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.names, [2]string{kind, path.Name()})
	}
}

// replayDelays are the worker's settings for waiting in a replay.
type replayDelays struct {
	// timeout is how much longer than in the first run a recorded call may take to arrive.
	timeout time.Duration
	// none lets tests show that no delay decides the path of a strict job.
	none bool
}

const defaultReplayTimeout = 5 * time.Second

func replayDelaysFromEnvironment() (replayDelays, error) {
	if os.Getenv("HOLDFAST_TEST_NO_DELAYS") == "1" {
		return replayDelays{none: true}, nil
	}
	text := os.Getenv("HOLDFAST_REPLAY_TIMEOUT_MS")
	if text == "" {
		return replayDelays{timeout: defaultReplayTimeout}, nil
	}
	ms, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return replayDelays{}, invalid("HOLDFAST_REPLAY_TIMEOUT_MS", "HOLDFAST_REPLAY_TIMEOUT_MS is %q: give a number of milliseconds, such as 5000", text)
	}
	return replayDelays{timeout: durationOf(ms)}, nil
}

func (r *plainRun) replayTimeout() time.Duration { return r.worker.plain.delays.timeoutOf(&r.Process) }

// timeoutOf leaves a job with a short attempt timeout the time to diverge, or to proceed.
func (d replayDelays) timeoutOf(job *registry.ProcessRecord) time.Duration {
	if limit := durationOf(job.Policy.AttemptMs); limit > 0 {
		return min(d.timeout, limit/8)
	}
	return d.timeout
}

// attemptEndsSoon reports whether less than a quarter of the attempt timeout is left.
func (r *plainRun) attemptEndsSoon() bool {
	limit := durationOf(r.Process.Policy.AttemptMs)
	return limit > 0 && r.worker.clock()-r.Began > limit-limit/4
}

func (d replayDelays) scale(delay time.Duration) time.Duration {
	if d.none {
		return 0
	}
	return delay
}
