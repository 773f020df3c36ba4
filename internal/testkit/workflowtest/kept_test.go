package workflowtest

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// A job of crowdKind takes nearly all of its worker's cache, and so evicts the other workflow.
const (
	crowdKind              = "crowd"
	cacheBytes, crowdBytes = 256 << 10, 220 << 10
)

// execution is the [World] of one run of the workflow's function, which may span several attempts.
type execution struct {
	ctx context.Context
	run *work.Run
	// latest is the last attempt that is known to have had it.
	latest *attempt
}

func (w *worker) beginExecution(ctx context.Context, run *work.Run) *execution {
	e := &execution{ctx, run, attemptOf(ctx)}
	w.whileAlive(func() {
		e.latest.replays++
		w.executions = append(w.executions, e)
	})
	return e
}

func (e *execution) Observe(event Event) { attemptOf(e.ctx).Observe(event) }

func (e *execution) Act(ctx context.Context, call Call) (int64, error) {
	return attemptOf(ctx).Act(ctx, call)
}

// followExecutions gives an attempt that has resumed the workflow what that has seen before, so that the
// oracle compares it like a replay.
func (w *worker) followExecutions() {
	for _, e := range w.executions {
		a, previous := attemptOf(e.ctx), e.latest
		if a == previous {
			continue
		}
		a.events, a.called, a.givenUpAt = slices.Clone(previous.events), maps.Clone(previous.called), maps.Clone(previous.givenUpAt)
		a.replays++
		e.latest = a
		w.counts["resumed"]++
		if a.run.Attempt() > previous.run.Attempt()+1 {
			w.counts["resumed after another worker"]++
		}
	}
}

// withSuspensions puts a sleep before each statement, and lengthens its delay. Most programs would
// otherwise end in their first attempt.
func (s statement) withSuspensions() statement {
	sleep := statement{kind: "sleep", number: s.number + 1000, delay: 300*time.Millisecond + s.delay}
	s.delay = 500*time.Millisecond + 12*s.delay
	for i, part := range s.parts {
		s.parts[i] = part.withSuspensions()
	}
	return statement{kind: "scope", number: sleep.number, parts: []statement{sleep, s}}
}

// widen adds so many waits that the engine indexes them.
func widen(ctx context.Context, run *work.Run) {
	never := work.Timer(ctx, run, "never", 50*week)
	var groups []work.Awaitable
	for range 40 {
		groups = append(groups, work.Join(ctx, never))
	}
	work.Go(ctx, run, func(ctx context.Context) (any, error) { return work.Select(ctx, groups...) })
}

// crowd waits twice, because a first attempt is not kept.
func crowd(ctx context.Context, run *work.Run, _ string) (time.Time, error) {
	if err := await(ctx, work.Timer(ctx, run, "first", 250*time.Millisecond)); err != nil {
		return time.Time{}, err
	}
	return work.Timer(ctx, run, "second", 250*time.Millisecond).Await(ctx)
}

// disturb causes needless attempts, and evictions.
func (r *trial) disturb(ctx context.Context) {
	if r.machine.Process(jobID).Runs.Parked == nil || r.chance("disturb", 0.5) {
		return
	}
	_, err := r.registry.UpdateProcess(ctx, jobID, registry.ProcessUpdate{NotBefore: new(registry.Moment)})
	r.check(err, registry.ErrTerminal)
	if r.chance("crowd", 0.15) {
		_, err = work.Submit(ctx, r.registry, crowdKind, strings.Repeat("x", crowdBytes), Retries()...)
		r.check(err)
	}
}
