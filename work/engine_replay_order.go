package work

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// This file makes a replay follow the trace: it withholds outcomes, waits and new calls until the
// function has done what preceded them. Spec 9.12.

const (
	// earlyGrace is how long the outcomes of early calls are withheld, in all.
	earlyGrace = 500 * time.Millisecond
	// longestDelayOutsideSteps is how long a branch is assumed to sleep while others run steps. Beyond it, a
	// strict job relies on a paced pass, and a lenient one is not slowed down.
	longestDelayOutsideSteps = time.Minute
)

// ordering is the part of a stepRun that follows the trace.
type ordering struct {
	// order is nil until the function makes a named call.
	order *journal.Order
	// lastEvent is when the function last made a call or got an outcome.
	lastEvent time.Time
	// overlaps counts the calls that began while another was in progress.
	overlaps int
	// turns has the withheld calls, in the order in which they proceed.
	turns []*turn
	// The first missing event has had the position gapAt since gapSince.
	gapAt    int
	gapSince time.Time
	// graceUntil belongs to the stretch of early calls with the number disorder.
	graceUntil time.Time
	disorder   int
	paused     time.Duration
	// lastCalls has the time of each goroutine's latest call, among those made while another was withheld.
	lastCalls map[string]time.Time
	// cancelable has the steps in progress that the function can cancel.
	cancelable []cancelableStep
}

// turn is a call that is withheld.
type turn struct {
	journal.Place
	path journal.Path
	kind turnKind
	// rank orders the turns at the end of the trace, and tie those of waits that were ready at one time.
	rank uint64
	tie  journal.Readiness
	wake chan struct{}
	// withheld is set once it has waited for a missing event. began is when its call did.
	withheld bool
	began    time.Time
	// creator is the goroutine that started the caller's, and may be racing it against a timer.
	creator string
	// queued is set once it has waited for another turn.
	queued bool
}

// overdue reports whether an outcome has been withheld for longer than its call took in the first run.
func (t *turn) overdue() bool {
	return t.kind == outcomeTurn && t.withheld && !t.wasGivenUp() && t.Disorder == 0 && time.Since(t.began) > durationOf(t.TookMs)
}

// wasReceived reports whether an earlier run got the outcome under a live context.
func (t *turn) wasReceived() bool { return t.Event != nil && t.Event.Type == journal.Received }

func (t *turn) wasGivenUp() bool { return t.Event != nil && t.Event.Type == journal.GaveUp }

type turnKind int

const (
	outcomeTurn turnKind = iota
	// waitTurn is a wait without an outcome, and callTurn a call that the trace does not have.
	waitTurn
	callTurn
)

// errWithheld reports that the caller's context has ended a call that a replay was holding. That is not
// recorded, since the call may not belong to the job's path.
var errWithheld = errors.New("the call was held until its context was done")

// orderOf returns the order of a function, and starts it if necessary.
func (p *pass) orderOf(s *stepRun) *journal.Order {
	if s.order == nil {
		s.order, s.lastEvent = p.run.trace.Order(s.path), s.began
	}
	return s.order
}

// overlapping reports whether the function has had another call in progress during this one.
func (c *call) overlapping() bool { return c.overlapped || c.step.overlaps != c.overlapsBefore }

// note adds what a function has done to the trace. What it does after the pass has stopped is a reaction
// to that, which no replay repeats. The event's time, if it has one, is an upper bound.
func (p *pass) note(s *stepRun, event journal.Event) {
	if p.stop != nil || p.run.abortReason() != nil {
		return
	}
	order, now := p.orderOf(s), time.Now()
	p.noteCancellation()
	event.AtMs, s.lastEvent = min(uint64(now.Sub(s.began).Milliseconds()), cmp.Or(event.AtMs, math.MaxUint64)), now
	hadGap := order.Gap(order.End()) != nil
	p.passPrelude(order.Happen(event))
	if len(s.turns) > 0 {
		s.turns[0].signal()
	}
	if hadGap && order.Gap(order.End()) == nil {
		p.notify() // the new calls of its steps may be held
	}
}

// announce is called for a call whose name is valid, before anything is done for it.
func (c *call) announce(ctx context.Context, path journal.Path) error {
	if c.stop != nil {
		return nil
	}
	delete(c.expected, string(path))
	c.run.worker.plain.removed.forget(c.run.Kind(), path)
	order := c.orderOf(c.step)
	known := order.Knows(path)
	for item := range c.item.chain {
		item.position = order.PositionOf(path)
	}
	if !known && !c.replay.Has(path) {
		if err := c.holdCall(ctx, path); err != nil {
			return err
		}
	}
	if !known && ctx.Err() != nil {
		return nil // a replay may check the context, and skip the call
	}
	if !known && order.GaveUp(path) {
		// The context was done at this call, and now it is live.
		if err := c.restartIfTimingDiffers(); err != nil || c.replay.Has(path) {
			return err
		}
	}
	trace, idle := c.run.trace, time.Since(c.step.lastEvent)
	c.note(c.step, journal.Event{Type: journal.Called, Path: path, Overlapped: c.step.calls > 1})
	c.noteLeftSteps()
	if trace.Strict && (trace.Branches() || idle > maxUnstoredIdleTime) {
		c.mustStore = trace.Len()
	}
	// Both paths may call one name, with other arguments. A caller that is a branch itself also overtakes, but
	// its call was no reaction to the outcome.
	called, position := order.Early(path)
	return c.restartIfTimeoutWon(func(t *turn) bool {
		return known && called != nil && t.Position < position &&
			(c.mode != paced || durationOf(called.AtMs) <= durationOf(t.Event.AtMs)+raceTime)
	})
}

// holdCall returns when a new call may start.
func (c *call) holdCall(ctx context.Context, path journal.Path) error {
	if owner, _ := c.gapAround(); owner == nil {
		return nil
	}
	if err := c.restartIfTimingDiffers(); err != nil {
		return err
	}
	t := &turn{Place: journal.Place{Position: c.step.order.End()}, path: path, kind: callTurn, rank: math.MaxUint64}
	for item := range c.item.chain {
		item.setHeld(true)
	}
	defer c.item.resume()
	if err := c.inTurn(ctx, t, nil); err != nil {
		return err
	}
	// Later items may have started beyond the limit of a Map meanwhile.
	if err := c.block(ctx, &wait{ready: c.item.hasSlot, queued: true}); err != errInterrupted {
		return err
	}
	return nil
}

// gapAround returns the innermost function with a missing event, among the caller and those around it.
func (c *call) gapAround() (*stepRun, *journal.Gap) {
	for s := c.step; s != nil && !c.unordered(); s = s.parent {
		order := c.orderOf(s)
		if gap := order.Gap(order.End()); gap != nil {
			return s, gap
		}
	}
	return nil, nil
}

// receive returns when the caller may get an outcome. replayed means that it was recorded before the
// call. failure is the recorded failure that the caller is about to see, if any.
func (c *call) receive(ctx context.Context, path journal.Path, outcome, failure *journal.Entry, replayed bool) error {
	order := c.orderOf(c.step)
	if order.Delivered(path) {
		return nil
	}
	t := &turn{path: path, rank: cmp.Or(c.ready.ReadyMs, outcome.Sequence), tie: c.ready, began: c.began}
	if replayed {
		t.Place = order.PlaceOf(path, outcome)
	} else {
		t.Place = order.PlaceOf(path, nil)
	}
	if outcome.Kind == journal.KindCounted && t.Event == nil { // a deprecated Step has no place in the trace
		return c.stopAfterLastCall()
	}
	c.leaveRace()
	ordered := false
	if order.Replays() && c.stop == nil {
		hadTurn := false
		err := c.inTurn(ctx, t, func() error {
			hadTurn, ordered = true, t.Event != nil && t.Disorder == 0
			return c.pace(ctx, t, replayed)
		})
		if err == nil && !hadTurn && t.wasGivenUp() && ctx.Done() != nil { // even out of order, a loser must not win
			err = c.awaitGivingUp(ctx, t)
		}
		c.deliveredEarly = c.deliveredEarly || t.Disorder != 0 && t.withheld && order.Gap(t.Position) != nil
		if err == nil && t.wasReceived() && c.wasLive && timedOut(ctx) {
			err = c.restartAfterTimeout(t)
		}
		if err != nil {
			return err
		}
	}
	if failure != nil {
		// The cleanup of an earlier attempt resumes.
		c.canceled = c.canceled || failure.Kind == journal.KindInterrupted && !failure.Deadline && c.run.StopRequested()
		if !ordered {
			c.delayFailure(ctx, failure)
		}
	}
	event := journal.Event{Type: journal.Received, Path: path, Overlapped: c.overlapping()}
	if t.Event != nil {
		event.Type = t.Event.Type
	} else if ctx.Err() != nil {
		event.Type, event.Deadline = journal.GaveUp, timedOut(ctx)
	} else if calledMs, earlier := order.CalledEarlier(path); earlier {
		// This run may have made the call later, and a replay must not take it for that much slower.
		event.AtMs = calledMs + uint64(time.Since(c.began).Milliseconds()) + 1
	}
	if t.wasReceived() {
		c.noteReaction(t)
	}
	c.note(c.step, event)
	return c.stopAfterLastCall()
}

func timedOut(ctx context.Context) bool { return errors.Is(ctx.Err(), context.DeadlineExceeded) }

// inTurn waits for the turn of a call. It then calls first, if that is not nil and the call is ordered,
// while the later turns still wait.
func (c *call) inTurn(ctx context.Context, t *turn, first func() error) error {
	s := c.step
	s.enqueue(t)
	defer s.dequeue(t)
	if t.kind == outcomeTurn {
		ctx = context.WithoutCancel(ctx) // a recorded outcome does not depend on the context
	}
	for {
		owner, gap := c.gapBefore(t)
		maxWait := c.maxWait(t, gap)
		switch {
		case maxWait <= 0:
			return nil
		case gap == nil && s.turns[0] == t:
			if first == nil {
				return nil
			}
			return first()
		case ctx.Err() != nil && c.stopError() == nil && gap != nil && gap.Strict:
			return errWithheld
		}
		if err := c.stopError(); err != nil || ctx.Err() != nil {
			return err
		}
		if gap != nil && !t.withheld {
			t.withheld = true
			t.creator = creatorOfGoroutine()
		}
		if gap != nil {
			owner.wakeStalledMaps()
		}
		if s.turns[0] != t {
			t.queued = true
			c.sleepUnlocked(ctx, t.wake, nil, maxWait)
			continue
		}
		if left := c.timeLeft(owner, gap); left > 0 {
			c.sleepUnlocked(ctx, t.wake, c.nextChange(), min(left, maxWait, recheckInterval))
		} else if err := c.expire(owner, gap, t); err != nil {
			return err
		}
	}
}

// gapBefore returns the missing event for which a turn has to wait, or nil, and its function.
func (c *call) gapBefore(t *turn) (*stepRun, *journal.Gap) {
	for s, before := c.step, t.Position; s != nil && !c.unordered(); s, before = s.parent, math.MaxInt {
		order := c.orderOf(s)
		gap := order.Gap(before)
		for gap != nil {
			gap.Strict = gap.Strict && c.strict()
			if gap.Strict || gap.Type != journal.Called || !slices.Contains(c.removed, gap.Path.Name()) {
				break
			}
			order.Waive(gap.Position + 1)
			gap = order.Gap(before)
		}
		if gap != nil && (gap.Strict || s == c.step && t.kind != callTurn) {
			return s, gap
		}
		if t.kind == outcomeTurn {
			break
		}
	}
	return nil, nil
}

// maxWait returns how long a turn may still wait before it proceeds out of order.
func (c *call) maxWait(t *turn, gap *journal.Gap) time.Duration {
	const unlimited = time.Duration(math.MaxInt64)
	s, overlapped := c.step, t.Overlapped
	if t.kind == waitTurn {
		overlapped = gap != nil && gap.Overlapped
	}
	switch {
	case c.unordered():
		return 0
	case gap == nil && t.kind == outcomeTurn, gap != nil && gap.Strict:
		return unlimited
	case gap == nil, !overlapped && (t.Event != nil || !c.overlapping()):
		return 0
	case t.wasReceived() && (c.run.expedited[t.path] || c.run.timeoutRestarts >= maxTimeoutRestarts):
		// Withholding has made a timeout fire again and again, and the handler's deadline matters more than the order.
		return durationOf(t.TookMs) - time.Since(t.began)
	case t.Disorder == 0:
		return unlimited
	}
	if s.disorder != t.Disorder {
		s.disorder = t.Disorder
		s.graceUntil = time.Now().Add(c.run.worker.plain.delays.scale(earlyGrace + durationOf(gap.DelayMs)))
	}
	if c.mode == paced && t.wasReceived() && c.mayPace(t) { // or it could outrun a timer that had won
		return max(time.Until(s.graceUntil), durationOf(t.TookMs)-time.Since(t.began))
	}
	return time.Until(s.graceUntil)
}

// timeLeft returns the time until a missing event expires.
func (c *call) timeLeft(owner *stepRun, gap *journal.Gap) time.Duration {
	if owner.gapSince.IsZero() || owner.gapAt != gap.Position {
		owner.gapAt, owner.gapSince = gap.Position, time.Now()
	}
	delays := c.run.worker.plain.delays
	limit := delays.scale(min(durationOf(gap.AtMs), durationOf(gap.DelayMs)+longestDelayOutsideSteps)) + c.run.replayTimeout()
	if c.mayBeRemoved(gap) {
		limit = min(limit, delays.scale(durationOf(gap.DelayMs)+earlyGrace))
	}
	waited := time.Since(owner.gapSince)
	return min(limit, c.run.LongestWait(waited)) - waited
}

// sleepUnlocked releases the lock until one of the channels is ready, ctx is done, or d has passed.
func (p *pass) sleepUnlocked(ctx context.Context, wake, changed <-chan struct{}, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	p.run.Journal.Unlocked(func() {
		select {
		case <-wake:
		case <-changed:
		case <-timer.C:
		case <-ctx.Done():
		}
	})
}

func (o *ordering) enqueue(t *turn) {
	t.wake = make(chan struct{}, 1)
	at, _ := slices.BinarySearchFunc(o.turns, t, func(other, t *turn) int {
		return cmp.Or(cmp.Compare(other.Position, t.Position), cmp.Compare(other.rank, t.rank), other.tie.Compare(t.tie), -1)
	})
	o.turns = slices.Insert(o.turns, at, t)
}

// dequeue wakes only the next turn, so that a replay of n concurrent calls takes n wakeups.
func (o *ordering) dequeue(t *turn) {
	if at := slices.Index(o.turns, t); at == 0 {
		o.turns = o.turns[1:]
	} else {
		o.turns = slices.Delete(o.turns, at, at+1)
	}
	if len(o.turns) > 0 {
		o.turns[0].signal()
	}
}

func (t *turn) signal() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}
