package work

import (
	"context"
	"fmt"
	"math"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// errChecked stops a handler that has nothing left to replay, or can only wait.
var errChecked = fmt.Errorf("the deploy check has stopped the handler: %w", ErrWaiting)

// waitInCheck takes the place of a step or wait that is not recorded. It blocks until the pass is over,
// so that other branches can still make their recorded calls.
func (c *call) waitInCheck(ctx context.Context, name string, path journal.Path) error {
	ctx, observed := context.WithoutCancel(ctx), &c.run.worker.checking.observed
	if path == "" {
		path = path.Child(name)
		observed.InCountedStep = observed.InCountedStep || !journal.Internal(name)
	}
	observed.Pending = append(observed.Pending, path)
	if order := c.orderOf(c.step); c.named && order.Replays() {
		t := &turn{Place: order.PlaceOf(path, nil), path: path, kind: waitTurn, rank: math.MaxUint64}
		if err := c.inTurn(ctx, t, nil); err != nil {
			return err
		}
	}
	return c.block(ctx, &wait{Condition: jobs.Condition{Signals: []string{name}}, ready: func() bool { return false }})
}

// hasReplayedAll reports whether a check has to stop the handler, because it has made every recorded call.
func (p *pass) hasReplayedAll() bool {
	check := p.run.worker.checking
	if check == nil || !check.stopsAtLastCall || p.stop != nil || !p.replay.ReachedAll() {
		return false
	}
	order := p.root.order
	return order == nil || order.Gap(order.End()) == nil
}

// stopAfterLastCall is called with an outcome that has been decoded. If it is the last, a check withholds
// it, because the real job may never have run the code that follows.
func (c *call) stopAfterLastCall() error {
	if c.step.calls == 1 && c.hasReplayedAll() {
		return c.abort(errChecked)
	}
	return nil
}

// note takes the end of the last pass.
func (check *jobCheck) note(p *pass, err error) {
	if p.run.ReadJournal(p.run.Lease.Context(), 1) != nil {
		return
	}
	if p.replay == nil {
		p.startReplay()
	}
	for _, entry := range p.replay.Unreached() {
		check.observed.Unreached = append(check.observed.Unreached, entry.Path)
	}
	switch {
	case err == errChecked:
		check.observed.Stopped = true
	case err == nil:
		check.observed.Returned = true
	default:
		check.noteFailure(failureOf(err))
	}
}
