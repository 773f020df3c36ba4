package workflowtest

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	ownCodeBesideStep = "own code ran beside a step that was given up"
	missesResult      = "the cleanup has missed a result"
)

// errOwnIO is retryable.
var errOwnIO = errors.New("the handler's own I/O has failed")

var plainCoverage = []string{
	"crash before a write", "crash after a write", "crash in a step", "shutdown",
	"cancellation before the first call", "cancellation in a replay", "cancellation in a step",
	"own code interrupted", "own code failed", "own code panicked", "replayed an interruption", "continued an interruption",
	"attempt waiting", "attempt released", "attempt lost", "attempt cancelled", "attempt failed", "attempt completed",
	"received sql", "received signal", "received child", "received cleanup", "continue plain",
}

func TestGeneratedPlainJobs(t *testing.T) {
	s := selectedPlain(t)
	t.Run("without a cleanup timeout", func(t *testing.T) { s.run(t, plainCoverage) })
	s.cleansUp = true
	t.Run("with a cleanup timeout", func(t *testing.T) { s.run(t, plainCoverage) })
}

func TestGeneratedPlainJobs_Rerun(t *testing.T) {
	s := selectedPlain(t)
	s.reruns, s.cleansUp = true, true
	if !isSelectedByHand() {
		s.stride = 0 // as for workflows
	}
	s.run(t, []string{"continue with a rerun", "rerun failure"})
}

func TestGeneratedPlainJobs_FailedUndo(t *testing.T) {
	s := selectedPlain(t)
	s.undoes, s.cleansUp = true, true
	if !isSelectedByHand() {
		s.stride = 0 // likewise
	}
	s.run(t, []string{"undo after failed", "rerun failure"})
}

// selectedPlain has fewer programs, since each has more points, and more faults at each point.
func selectedPlain(t *testing.T) selection {
	s := selected(t)
	s.plain = true
	if !isSelectedByHand() {
		s.count = min(s.count/2, 50)
	}
	if s.stride > 1 && !isSelectedByHand() {
		s.stride, s.mixes = 5, 1
	}
	return s
}

// plansAt returns the trials for one point. The last two of a plain job cancel the replay that follows.
// A selection that skips points also skips trials.
func (s selection) plansAt(point int, random *rand.Rand) []plan {
	if !s.plain {
		return []plan{{point: crash}}
	}
	plans := []plan{
		{point: choose(random, crash, crash, shutdown)},
		{point: cancellation},
		{point: crashAndCancellation},
		{point: choose(random, crash, shutdown), point + 1 + random.IntN(3): cancellation},
	}
	if s.stride > 1 {
		return []plan{choose(random, plans...)}
	}
	return plans
}

// handlerState is what the oracle knows of the handler in one attempt at a plain job.
type handlerState struct {
	// writesBefore has, for each event, how many writes the attempt had stored. An event that no write follows
	// need not recur, because the next attempt may be canceled earlier.
	writesBefore []int
	// isOver means that a call has reported the end of the attempt. ownFailure is that of the handler's code.
	isOver     bool
	ownFailure error
	inOwnCode  bool
	// lostStep means that the cancellation has ended a step.
	lostStep bool
	// contexts has those of the functions of steps.
	contexts map[string]context.Context
}

// plainHandler is the world of one attempt at a plain job.
type plainHandler struct{ *attempt }

func (h plainHandler) SQLStep(ctx context.Context, name string, call Call, opts []work.StepOption) (int64, error) {
	return h.sqlStep(ctx, h.run, name, call, opts)
}

func (h plainHandler) Observe(event Event) {
	h.whileAlive(func() {
		if h.isOver || h.ownFailure != nil {
			return
		}
		h.writesBefore = append(h.writesBefore, h.storedWrites())
		h.addEvent(event)
		h.checkTimer(event)
	})
}

func (a *attempt) storedWrites() (count int) {
	for _, write := range a.journal().Writes() {
		if write.FencingToken == a.fence.FencingToken {
			count++
		}
	}
	return count
}

// checkTimer goes by the clock, since the events of a plain job have no times.
func (h plainHandler) checkTimer(event Event) {
	if event.Kind != "timer" && event.Kind != "timeout" {
		return
	}
	length, _ := time.ParseDuration(event.Argument)
	nowMs := time.Now().UnixMilli()
	h.dueMs[event.Call] = cmp.Or(h.dueMs[event.Call], nowMs+length.Milliseconds())
	hasFired := event.Type == Received || event.Type == Failed
	h.expect(!hasFired || nowMs >= h.dueMs[event.Call], "a timer fired early", event.Path)
}

func (h plainHandler) CallFailed(call Call, err error, inHandler bool) {
	h.whileAlive(func() {
		_, isOfCall := errors.AsType[*work.StepError](err)
		_, hasFunction := risks[call.Kind]
		switch {
		case h.isOver || h.ownFailure != nil:
		case inHandler && !isOfCall:
			h.isOver = true
			h.expect(len(h.running) == 0, ownCodeBesideStep, "at the end of the attempt", h.running)
		case errors.Is(err, work.ErrCancelRequested) && hasFunction && call.Kind != "question":
			h.lostStep = true
			h.checkLostStep(call.Path)
		}
	})
}

// checkLostStep expects that the cancellation has not hidden a result that was there before the request.
func (h plainHandler) checkLostStep(path string) {
	returnedAt, hasReturned := h.returnedAt[path]
	h.expect(!hasReturned || !returnedAt.Before(h.canceledAt), missesResult, path)
	if outcome := h.journal().Outcome(journal.Path(path)); outcome != nil && h.ran[path] && h.cleansUp {
		isEarlier := func(cancellation *journal.Entry) bool { return cancellation.Sequence < outcome.Sequence }
		h.expect(outcome.Kind != journal.KindResult || slices.ContainsFunc(h.entries[journal.KindCanceled], isEarlier), missesResult, path)
	}
}

// OwnCode takes another time in each attempt, so that a replay may be much slower or faster than the first run.
// The call that follows reports a cancellation: whether I/O notices one depends on when it arrives.
func (h plainHandler) OwnCode(ctx context.Context) (failure error) {
	var point string
	h.locked(func() { failure = h.ownFailure })
	if failure != nil {
		return failure
	}
	h.whileAlive(func() {
		h.checkStoppedSteps()
		if !h.isOver {
			point = h.placeOfOwnCode()
		}
		h.inOwnCode = true
	})
	defer h.locked(func() { h.inOwnCode = false })
	if point == "" {
		return nil
	}
	h.strike(h.faultAt(point))
	wasLive := ctx.Err() == nil
	if length := h.delay("own code", 0, 0, 2, 2, 30, 30, 1500); h.chance("own code", 0.2) {
		time.Sleep(length) // which ignores its context
	} else if !retry.Sleep(ctx, length) && wasLive && context.Cause(ctx) == work.ErrCancelRequested {
		h.count("own code interrupted")
	}
	switch {
	case !h.hasBegunCleanup() && h.failsOnce("own code failed"):
		return errOwnIO
	case h.failsOnce("own code panicked"):
		panic(errOwnIO)
	}
	return nil
}

// hasBegunCleanup reports whether an error could be final, because a retry might resume work that is undone.
func (h plainHandler) hasBegunCleanup() (begun bool) {
	h.locked(func() {
		begun = slices.ContainsFunc(h.events, func(event Event) bool { return event.Kind == "cleanup" })
	})
	return begun
}

func (h plainHandler) placeOfOwnCode() string {
	switch {
	case len(h.journal().Writes()) > 0 && h.storedWrites() == 0:
		return "in a replay"
	case len(h.events) == 0:
		return "before the first call"
	}
	return "in own code"
}

func (h plainHandler) checkStoppedSteps() {
	for path := range h.running {
		cause := context.Cause(h.contexts[path])
		isGivenUp := h.isGivenUp(path) || cause != nil && strings.Contains(cause.Error(), "was given up")
		h.expect(!isGivenUp, ownCodeBesideStep, path)
	}
}

// failsOnce is true at most once in a trial for each way to fail.
func (h plainHandler) failsOnce(way string) (fails bool) {
	if !h.chance(way, 0.02) {
		return false
	}
	h.locked(func() {
		fails = !h.ownFailures[way]
		if fails {
			h.ownFailures[way] = true
			h.ownFailure = errOwnIO
			h.counts[way]++
		}
	})
	return fails
}

func (o *oracle) count(what string) { o.locked(func() { o.counts[what]++ }) }

// recordedEvents returns those that every replay has to see.
func (a *attempt) recordedEvents() []Event {
	count, _ := slices.BinarySearch(a.writesBefore, a.storedWrites())
	return a.events[:count]
}

// plainJobEnds takes the place of [oracle.jobEnds].
func (r *trial) plainJobEnds() {
	r.journal()
	last, events := r.lastAttempt(), r.lastEvents()
	if r.wasInterrupted() && slices.ContainsFunc(r.attempts, r.replaysCancellation) {
		r.counts["replayed an interruption"]++
	}
	isCanceled := r.state() == registry.StateCancelled
	if len(r.entries[journal.KindCanceled]) > 0 && !isCanceled {
		r.expect(r.state() == registry.StateCompleted && !last.lostStep, "the job ignored its cancellation", r.state())
	}
	// A canceled job gets no further attempt without a cleanup timeout, or after an error of the handler's own.
	if isCanceled && (!r.cleansUp || last == nil || last.ownFailure != nil) {
		r.checkCutOff()
		return
	}
	r.checkRecorded(events)
	r.checkChildren(events)
	r.checkUndo()
	r.checkCalls(events)
	if !r.wasCutOff {
		r.checkRows(events)
		r.checkSignals(events)
	}
	r.checkCleanups(events)
}

// wasInterrupted reports whether the cancellation has come during own code.
func (o *oracle) wasInterrupted() bool {
	return slices.ContainsFunc(o.entries[journal.KindCanceled], func(e *journal.Entry) bool { return strings.Contains(e.Path.Name(), ".") })
}

// followsInterruption reports whether an outcome has become an input after own code was interrupted. If a
// continue lets that code proceed, the code may give up the call.
func (o *oracle) followsInterruption(path string) bool {
	return o.wasInterrupted() && slices.ContainsFunc(o.parsed.Writes(), func(write *journal.Entry) bool {
		return write.Sequence > o.entries[journal.KindCanceled][0].Sequence && slices.Contains(write.Inputs, journal.Path(path))
	})
}

func (o *oracle) replaysCancellation(a *attempt) bool {
	return slices.ContainsFunc(o.parsed.Writes(), func(write *journal.Entry) bool {
		return write.FencingToken < a.fence.FencingToken && slices.Contains(write.Inputs, o.entries[journal.KindCanceled][0].Path)
	})
}

// checkCutOff has what holds even if no attempt has reached the end of the handler.
func (o *oracle) checkCutOff() {
	o.wasCutOff = true
	var longest []Event
	for _, a := range o.attempts {
		if recorded := a.recordedEvents(); len(recorded) > len(longest) {
			longest = recorded
		}
	}
	o.checkRecorded(longest)
}

// checkRecorded does not tell a rejected call from others: the handler cannot know which it is about to make.
func (o *oracle) checkRecorded(last []Event) {
	isSame := func(a, b Event) bool {
		begins := func(event Event) bool { return event.Type == Called || event.Type == Rejected }
		return a == b || a.Call == b.Call && begins(a) && begins(b)
	}
	for _, a := range o.attempts {
		for i, event := range a.recordedEvents() {
			if i == len(last) || !isSame(event, last[i]) {
				o.expect(false, "a replay saw something else", event, last[i:])
				return
			}
		}
	}
}

// checkChildren leaves out the children that a continue has kept, which corrected code need not reach.
func (r *trial) checkChildren(events []Event) {
	kept := journal.LastContinue(r.machine.Process(jobID)).KeptEvents
	for _, spawn := range r.entries[journal.KindSpawn] {
		isCall := func(event Event) bool { return event.Type == Called && event.Path == spawn.Path.String() }
		r.expect(spawn.Sequence <= kept || slices.ContainsFunc(events, isCall), "the last replay lacks a child", spawn.Path)
	}
}
