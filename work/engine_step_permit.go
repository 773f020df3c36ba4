package work

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/leasing"
)

// This file takes the permit for a run of a step, and settles the run. Spec 13.6.

func (o *stepOptions) needsPermit() bool {
	return len(o.permit.LimitKeys) > 0 || len(o.permit.Estimate) > 0 || o.permit.Once
}

// permitWaits has the steps of an attempt that wait for permits. The journal's lock guards it.
type permitWaits struct {
	// waiting has a channel for each path, which is closed and removed when the step has to ask again.
	waiting map[string]chan struct{}
	polling bool
	lanes   map[string]*permitLane
}

// acquire returns when the step has its permit, or else with the failure to record. Errors: errInterrupted,
// and those that end the attempt.
func (c *call) acquire(ctx context.Context, m *leasing.Meter) (denied *journal.Entry, err error) {
	m.Run, m.After = c.run.NextPermitRun(), c.replay.LastFailure()
	if err := jobs.CheckPermit(&m.PermitRequest); err != nil {
		return nil, c.end(handlerError(err))
	}
	leave, err := c.enterLane(ctx, m)
	defer leave()
	if err != nil {
		return nil, err
	}
	m.Run = c.run.NextPermitRun() // the first one may be stale by now
	for {
		if err := c.awaitHandBack(ctx, m); err != nil {
			return nil, err
		}
		m.Cleanup = c.run.StopRequested()
		status, err := c.ask(ctx, m)
		switch {
		case err != nil:
			return nil, c.end(handlerError(jobs.PermitError(err)))
		case status.Code != "":
			denied = jobs.Denied(&m.PermitRequest, status)
			denied.After = m.After
			return denied, nil
		case status.Stale:
			m.Run = c.run.NextPermitRun()
		case !status.Granted:
			err = c.awaitPermit(ctx, m, status)
		case c.run.handsBack(m):
			c.run.Release(ctx, m, journal.Settlement{Run: m.Run, Unused: true})
			m.Run, m.Settled = c.run.NextPermitRun(), false
			continue
		}
		if err == nil {
			err = c.checkStart(ctx)
		}
		if err == nil && status.Granted {
			err = c.checkTotalTimeout(ctx)
		}
		// A step that is only waiting keeps its place for the replay.
		if err == errInterrupted || err != nil && status.Granted {
			c.run.Release(ctx, m, journal.Settlement{Run: m.Run, Unused: true})
		}
		if err != nil || status.Granted {
			return nil, err
		}
	}
}

// handsBack reports whether a step is left to another worker, because the drain timeout could cut off its
// only run. A job that is at-most-once or has to stop may get no other attempt.
func (r *plainRun) handsBack(m *leasing.Meter) bool {
	return m.Once && r.Slots.Ctx.Err() != nil && !jobs.AtMostOnce(&r.Process) && !r.StopRequested()
}

// awaitHandBack blocks such a step until its siblings have finished. The job is then suspended, and is due at once.
func (c *call) awaitHandBack(ctx context.Context, m *leasing.Meter) error {
	w := &wait{ready: func() bool { return !c.run.handsBack(m) }}
	w.UntilMs = c.run.Journal.NowMs()
	err := c.block(ctx, w)
	if err == errInterrupted {
		c.run.Release(ctx, m, journal.Settlement{Run: m.Run, Unused: true})
	}
	return err
}

// ask makes one request.
func (c *call) ask(ctx context.Context, m *leasing.Meter) (status registry.PermitStatus, err error) {
	c.pin()
	defer c.unpin()
	var statuses []registry.PermitStatus
	c.run.Journal.Unlocked(func() { statuses, err = c.run.AcquirePermits(ctx, []registry.PermitRequest{m.PermitRequest}) })
	if err != nil {
		return status, err
	}
	return statuses[0], nil
}

// awaitPermit returns when a waiting step has to ask again.
func (c *call) awaitPermit(ctx context.Context, m *leasing.Meter, status registry.PermitStatus) error {
	j, path := &c.run.Journal, m.Path
	w := &wait{wake: c.run.followPermit(path), inPlace: status.InPlaceMs > 0 || jobs.AtMostOnce(&c.run.Process)}
	defer func() {
		if c.run.permits.waiting[path] == w.wake {
			delete(c.run.permits.waiting, path)
		}
	}()
	w.Permits = true
	if status.InPlaceMs > 0 {
		w.UntilMs = j.NowMs() + status.InPlaceMs
	}
	w.ready = func() bool {
		return hasHappened(w.wake) || w.UntilMs > 0 && j.NowMs() >= w.UntilMs || c.run.handsBack(m)
	}
	return c.block(ctx, w)
}

// followPermit returns the channel of a waiting step. All steps of the attempt share one long poll.
func (r *plainRun) followPermit(path string) chan struct{} {
	waits := &r.permits
	if waits.waiting == nil {
		waits.waiting = make(map[string]chan struct{})
	}
	waits.waiting[path] = make(chan struct{})
	if !waits.polling {
		waits.polling = true
		go r.pollPermits()
	}
	return waits.waiting[path]
}

func (r *plainRun) pollPermits() {
	j, ctx := &r.Journal, r.WhileLeased(context.Background())
	j.Lock()
	defer j.Unlock()
	for pause := time.Duration(0); len(r.permits.waiting) > 0 && ctx.Err() == nil; {
		var paths []string
		var err error
		j.Unlocked(func() {
			retry.Sleep(ctx, pause)
			paths, err = r.worker.registry.(registry.Permits).AwaitPermits(ctx, r.Process.ID, registry.MaxPermitWaitMs)
		})
		// The poll returns at once while a step that it has woken has not asked again.
		pause = min(max(2*pause, time.Millisecond), pollInterval)
		if err == nil && len(paths) == 0 {
			pause = time.Millisecond
		}
		for _, path := range paths {
			if wake := r.permits.waiting[path]; wake != nil {
				close(wake)
				delete(r.permits.waiting, path)
				pause = time.Millisecond
			}
		}
	}
	r.permits.polling = false
}
