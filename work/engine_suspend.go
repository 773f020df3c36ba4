package work

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// quietTime is how long no call must be in flight before the job is suspended. A wait on another
	// goroutine than the handler's probably has siblings, which get longer to reach their next step.
	quietTime           = 10 * time.Millisecond
	concurrentQuietTime = 500 * time.Millisecond
	// longestQuietTime bounds the quiet time after a late call has come again.
	longestQuietTime = 10 * time.Second
	// pollInterval is how often a wait looks for its signal or child while steps are in flight.
	pollInterval = 200 * time.Millisecond
	// lingerTime is how long a wait for children or a near timer stays in a worker that has a free slot,
	// to spare the job a replay. firstPoll is when it first looks for the children.
	lingerTime = 200 * time.Millisecond
	firstPoll  = 5 * time.Millisecond
	// pollShare is how many times longer than a poll took the pause after it lasts, at least.
	pollShare = 10
)

// suspension is the part of a pass that decides when to suspend the job. Spec 9.4.
type suspension struct {
	// inFlight counts the calls that are neither blocked nor running an inner call. It has been 0
	// since quietSince.
	inFlight   int
	quietSince time.Time
	waits      map[*wait]bool
	// quietUntil is when the current quiet time ends, once that is known. Each wait would otherwise look at all.
	quietUntil time.Time
	// backoffsWaived is set when an operator has released the job from its backoff.
	backoffsWaived bool

	parking     *parking
	suspendedAt time.Time
	// late has the calls that arrived after the suspension, the last of them lateBy after it.
	late   map[string]bool
	lateBy time.Duration
	// expected has the late calls of the previous pass that are still missing. They delay the
	// suspension by hold. awaited has those of all earlier passes.
	expected, awaited map[string]bool
	hold              time.Duration
	latePasses        int
	// staysUntil is when a patient attempt is suspended, unless a wait's deadline is closer than its margin.
	staysUntil time.Time
	margins    map[time.Time]time.Duration

	// provisional is set once the suspension is decided, unless the pass has only deprecated calls.
	provisional *provisional
	// runsOn means that the job is suspended without canceling the handler's context. handlerWaited means
	// that the handler's own goroutine has got ErrWaiting.
	runsOn, handlerWaited bool
	// branchWaited means that a wait was on another goroutine.
	branchWaited bool
}

// wait is the condition of a blocked call.
type wait struct {
	ready func() bool
	jobs.Condition
	// siblings can replace the JobID of AwaitChild, which is among them: they are that child alone, or all
	// that AwaitChildren still needs.
	siblings []string
	// poll looks for the children.
	poll func()
	// wake, unless it is nil, is closed when the wait is ready, which spares the other waits a notify.
	wake chan struct{}
	// backoff marks the backoff of a step. One that waits inPlace keeps the job from being suspended.
	backoff, inPlace bool
	// queued marks a wait behind others of the job. Those decide on a suspension, which examines all waits.
	queued bool

	ctx   context.Context
	quiet time.Duration
	// inBranch marks a wait on another goroutine than the handler's. Such a wait does not return while the
	// suspended handler runs on, and nor does one that is held.
	inBranch, held bool
	inStep         bool
	// expectsSiblings marks an AwaitChild on another goroutine in a pass without named calls.
	expectsSiblings bool
	// besideStep is the step whose function has started that goroutine, if any.
	besideStep journal.Path
}

// removeInFlight takes a call out of flight.
func (p *pass) removeInFlight() {
	p.inFlight--
	if p.inFlight == 0 {
		p.quietSince, p.quietUntil = time.Now(), time.Time{}
		p.notify()
	}
}

// block returns nil when a wait is ready, and ErrWaiting when the job is suspended first.
func (c *call) block(ctx context.Context, w *wait) error {
	if w.ready() {
		return nil
	}
	lingers := false
	if !w.inPlace {
		if err := c.run.checkSuspendable(); err != nil {
			return c.workerError(err)
		}
		var stack stack
		if c.pass.hasNamedCalls {
			stack = inspectStack()
			w.inBranch = !stack.handler
		} else if w.JobID != "" {
			w.expectsSiblings = !inspectStack().handler
		}
		if w.inBranch && stack.steps == 0 && c.step.parent != nil {
			w.besideStep = c.step.path
		}
		w.ctx, w.inStep, w.quiet = ctx, c.step.parent != nil, quietTime
		if w.inBranch || w.expectsSiblings {
			w.quiet = concurrentQuietTime
		}
		if lingers = c.mayLinger(w); lingers {
			w.quiet = max(w.quiet, lingerTime)
		}
		w.quiet = c.run.worker.plain.delays.scale(w.quiet)
		if c.waits == nil {
			c.waits = make(map[*wait]bool)
		}
		c.waits[w] = true
		c.removeInFlight()
		defer func() { delete(c.waits, w); c.inFlight++ }()
	}
	interval := pollInterval
	if len(w.Children) > 0 {
		interval = firstPoll
	}
	for polled := time.Now(); ; {
		switch err := c.stopError(); {
		case err == ErrWaiting && c.runsOn && (w.inBranch || w.held):
			c.awaitUnwinding(ctx, w)
			return err
		case err != nil:
			return err
		case w.ready():
			return nil
		case c.named && ctx.Err() != nil:
			return errInterrupted
		case (c.pass.hasNamedCalls || c.run.cleansUp()) && ctx.Err() != nil:
			return context.Cause(ctx)
		}
		if s := c.stepWithCanceledCalls(); s != nil {
			c.inFlight++
			_ = c.recordInterruptions(ctx, s, proceeding) // a failed write stops the pass
			c.removeInFlight()
			continue
		}
		sleep := recheckInterval
		if !w.queued {
			sleep = c.suspendIfQuiet()
		}
		if c.stop != nil {
			continue
		}
		if (c.inFlight > 0 || lingers || !c.staysUntil.IsZero()) && (w.Listens() || w.poll != nil) {
			if time.Since(polled) >= interval {
				began := time.Now()
				c.poll(ctx, w)
				polled = time.Now()
				interval = max(min(2*interval, pollInterval), pollShare*polled.Sub(began))
				continue
			}
			sleep = min(sleep, interval-time.Since(polled))
		}
		if left := c.run.Journal.Until(w.UntilMs); left > 0 {
			sleep = min(sleep, left)
		}
		c.sleepUnlocked(ctx, w.wake, c.nextChange(), sleep)
	}
}

// stepWithCanceledCalls returns a function that has canceled a call while this one was already blocked, or
// nil. Unless that is recorded before the suspension, the replay starts the step again.
func (c *call) stepWithCanceledCalls() *stepRun {
	canceled := func(i interruption) bool { return !i.Deadline }
	for s := c.step; s != nil && c.named && c.inFlight == 0; s = s.parent {
		if slices.ContainsFunc(s.interrupted, canceled) {
			return s
		}
	}
	return nil
}

// mayLinger reports whether a wait may be over within moments, and keeps no other job from starting.
func (c *call) mayLinger(w *wait) bool {
	soon := len(w.Children) > 0 || w.UntilMs > 0 && !w.backoff && c.run.Journal.Until(w.UntilMs) < lingerTime
	return c.named && soon && c.run.Slots.HasFreeSlot()
}

// poll ignores errors: the next poll, or the attempt after the suspension, sees what it has missed.
func (c *call) poll(ctx context.Context, w *wait) {
	if j := &c.run.Journal; w.poll != nil {
		w.poll()
	} else if time.Since(j.ReadAt) >= pollInterval {
		_ = c.run.ReadJournal(ctx, j.Reads+1)
	}
}

// recheckInterval bounds a sleep, so that a call under context.WithoutCancel notices a drain or a
// lost lease.
const recheckInterval = time.Second

// suspendIfQuiet suspends the job if nothing can make progress. Otherwise it returns how soon that
// may change without a notify.
func (p *pass) suspendIfQuiet() time.Duration {
	awaitsQuiet := p.hasNamedCalls || p.expectsSiblings()
	if awaitsQuiet && p.inFlight > 0 {
		return recheckInterval
	}
	if p.hasReplayedAll() {
		p.cancel(p.halt(errChecked))
		return 0
	}
	if p.run.cancelWithheld() { // nothing would wake the job for its cleanup
		return recheckInterval
	}
	if left := time.Until(p.quietUntil); awaitsQuiet && left > 0 {
		return min(left, recheckInterval)
	}
	quiet := time.Duration(0)
	for w := range p.waits {
		quiet = max(quiet, w.quiet)
	}
	if p.hasNamedCalls {
		p.quietUntil = p.quietSince.Add(quiet)
	}
	switch {
	case p.hold > 0 && time.Since(p.root.began) > p.hold+longestDelayOutsideSteps && p.polls():
		// Each poll begins the quiet time anew, so the job would keep its slot for ever.
	case len(p.expected) > 0:
		quiet += p.hold
	default:
		// A branch that was late once may be a loop. Each round would cost a replay, which repeats all pauses.
		quiet = max(quiet, min(p.hold, longestQuietTime, p.run.LongestWait(time.Since(p.quietSince))))
	}
	if left := quiet - time.Since(p.quietSince); awaitsQuiet && left > 0 {
		return min(left, recheckInterval)
	}
	var fallback, preferred jobs.Condition
	backoffs := false
	for w := range p.waits {
		if p.hasNamedCalls && (w.ready() || w.ctx.Err() != nil) {
			return time.Millisecond // its goroutine is about to proceed
		}
		fallback.Add(w.Condition)
		if len(w.siblings) > 1 || w.siblings != nil && len(p.waits) > 1 {
			preferred.Children = append(preferred.Children, registry.ChildWait{ProcessIDs: w.siblings})
		} else {
			preferred.Add(w.Condition)
		}
		backoffs = backoffs || w.backoff
	}
	j, stop := &p.run.Journal, p.run.stopRequests()
	if backoffs && !p.backoffsWaived && !j.Progressed && fallback.WokenByOperator(&p.run.Process, j.Entries, stop) {
		p.backoffsWaived = true
		p.notify()
		return 0
	}
	if left := p.patienceLeft(); left > 0 {
		return min(left, pollInterval)
	}
	read := j.Read
	if !fallback.Listens() && !stop.Requested() {
		read = 0
	}
	p.suspend(&parking{preferred.Parking(read, p.hasNamedCalls), fallback.Parking(read, p.hasNamedCalls)})
	return 0
}

// expectsSiblings reports whether a pass without named calls lets other goroutines reach their waits.
// It is otherwise suspended at its first wait, whose child may depend on one of those goroutines.
func (p *pass) expectsSiblings() (expects bool) {
	for w := range p.waits {
		if w.ctx.Err() != nil {
			return false
		}
		expects = expects || w.expectsSiblings
	}
	return expects
}

// suspend stops the pass, which then ends with the suspension.
func (p *pass) suspend(parking *parking) {
	if p.run.worker.checking != nil {
		p.cancel(p.halt(errChecked))
		return
	}
	p.parking, p.suspendedAt = parking, time.Now()
	for w := range p.waits {
		p.branchWaited = p.branchWaited || w.inBranch
		if w.besideStep != "" {
			p.run.WarnOnce("a goroutine of a step suspends the job, so the step's function runs again: put its own work into an inner step", "step", w.besideStep.String())
		}
	}
	// A lenient job gets ErrWaiting at once. If that may have canceled a branch, its next attempt finds out.
	if p.hasNamedCalls && p.unlink != nil && !p.run.StopRequested() {
		p.runOn()
	} else {
		p.cancel(p.halt(ErrWaiting))
	}
}
