package timeskip

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// maxTotalMs is 100 years, which keeps the clock within the dates that every client can represent.
	maxTotalMs = 36_525 * 24 * 3_600_000
	// lookInterval is how often the state is examined while time cannot be skipped.
	lookInterval = 2 * time.Millisecond
)

// Skipper skips time on the only node of a cluster.
type Skipper struct {
	node *cluster.Node
	// skipping keeps two callers from skipping the same remainder.
	skipping sync.Mutex
	// awaiting admits one [Skipper.UntilFinished] at a time. All would make the same skips.
	awaiting chan struct{}
}

// New returns the skipper of a node that was opened with [cluster.Config.TimeSkipping].
func New(node *cluster.Node) *Skipper {
	return &Skipper{node: node, awaiting: make(chan struct{}, 1)}
}

// Progress is the result of [Skipper.Until].
type Progress struct {
	Done bool
	// BlockedBy is the job that was busy at the end, if no skip could be made at all.
	BlockedBy string
}

// Until skips from timer to timer until totalMs have been skipped since the node started, or wait has
// passed. Unless force is set, it lets the jobs react before each skip, and after the last.
//
// The goal is not a time on the clock, because that runs on while the jobs react: a timer that starts
// just after the call would be due just after the goal.
func (s *Skipper) Until(ctx context.Context, totalMs uint64, force bool, wait time.Duration) (Progress, error) {
	if totalMs > maxTotalMs {
		return Progress{}, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "total_ms", Limit: new(uint64(maxTotalMs)), Value: &totalMs},
			"a cluster can skip at most 100 years")
	}
	deadline, began := time.Now().Add(wait), s.node.SkippedMs()
	patience, cancel := context.WithDeadline(ctx, deadline.Add(relayGrace))
	defer cancel()
	for {
		at, err := s.look(ctx, "")
		if err == nil && at.allowsSkip(force) {
			at, err = s.afterRelays(ctx, patience, at, "")
		}
		canSkip := at.allowsSkip(force)
		switch {
		case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
			return Progress{}, nil
		case err != nil:
			return Progress{}, err
		case canSkip && at.skippedMs >= totalMs && !at.overdue():
			return Progress{Done: true}, nil
		case canSkip:
			err = s.skip(ctx, at, totalMs, force)
		case !retry.Sleep(ctx, lookInterval):
			err = ctx.Err()
		}
		switch {
		case err != nil:
			return Progress{}, err
		case time.Now().Before(deadline):
		case s.node.SkippedMs() == began:
			return Progress{BlockedBy: at.Busy}, nil
		default:
			return Progress{}, nil
		}
	}
}

// UntilFinished skips to the next timer whenever no job is busy, until a job has finished or ctx is
// done. Schedules run on the way, but cause no skip, since they never end.
func (s *Skipper) UntilFinished(ctx context.Context, jobID string) {
	select {
	case s.awaiting <- struct{}{}:
		defer func() { <-s.awaiting }()
	case <-ctx.Done():
		return
	}
	for ctx.Err() == nil {
		at, err := s.look(ctx, jobID)
		if err == nil && !at.finished && at.awaitsTimer() {
			at, err = s.afterRelays(ctx, ctx, at, jobID)
		}
		switch {
		case at.finished:
			return
		case err != nil || !at.awaitsTimer() || s.skip(ctx, at, maxTotalMs, false) != nil:
			retry.Sleep(ctx, lookInterval)
		}
	}
}

// situation is the state at one revision.
type situation struct {
	fsm.Outlook
	revision  uint64
	skippedMs uint64
	// nowMs is a time up to which the schedules have run, and nextRunMs their first run after it, or 0.
	nowMs, nextRunMs uint64
	// changed means that a job may have finished since the schedules ran, and one may have been waiting for it.
	changed bool
	// finished means that the job of interest has finished, or does not exist.
	finished bool
}

func (at *situation) idle() bool { return at.Busy == "" && !at.Settling && !at.changed }

func (at *situation) allowsSkip(force bool) bool { return at.idle() || force && !at.Settling }

// awaitsTimer reports whether nothing happens before a timer that is within reach.
func (at *situation) awaitsTimer() bool {
	return at.idle() && at.NextMs > 0 && at.NextMs <= at.nowMs+maxTotalMs-at.skippedMs
}

// overdue reports whether a timer is waiting for an entry to fire it.
func (at *situation) overdue() bool { return at.NextMs > 0 && at.NextMs <= at.nowMs }

// look runs the schedules that are due, and then examines the state.
func (s *Skipper) look(ctx context.Context, jobID string) (at situation, err error) {
	s.skipping.Lock()
	defer s.skipping.Unlock()
	ctx = registry.WithReadLevel(ctx, registry.Stale)
	at.skippedMs, at.nowMs = s.node.SkippedMs(), s.node.NowMs()
	var before uint64
	if err := s.node.Read(ctx, func(v fsm.View) { before = v.Position().Revision }); err != nil {
		return at, err
	}
	if _, err := s.node.RunSchedules(ctx); err != nil {
		return at, err
	}
	err = s.node.Read(ctx, func(v fsm.View) {
		at.Outlook, at.revision = v.Outlook(), v.Position().Revision
		at.changed = at.revision != before
		for _, row := range v.Schedules("") {
			if row.NextMs > at.nowMs && row.Paused == nil {
				at.nextRunMs = min(row.NextMs, cmp.Or(at.nextRunMs, row.NextMs))
			}
		}
		job := v.Process(jobID)
		at.finished = job == nil || job.Status.State.Terminal()
	})
	return at, err
}

// skip proposes a skip to the next timer or scheduled run, but not beyond a total of totalMs.
func (s *Skipper) skip(ctx context.Context, at situation, totalMs uint64, force bool) error {
	s.skipping.Lock()
	defer s.skipping.Unlock()
	if s.node.SkippedMs() != at.skippedMs {
		return nil // the situation is out of date
	}
	untilMs := min(cmp.Or(at.NextMs, at.nextRunMs), cmp.Or(at.nextRunMs, at.NextMs))
	skip := fsm.SkipTime{MaxMs: totalMs - min(totalMs, at.skippedMs), UntilMs: untilMs, Revision: at.revision, Force: force}
	// A skip that outlived its caller could come after that caller's next write.
	return decide.SkipTime(context.WithoutCancel(ctx), s.node.Registry, skip)
}
