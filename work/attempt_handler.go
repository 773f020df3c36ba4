package work

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// errReturned stops the goroutines that outlive their handler or step.
var errReturned = errors.New("the handler or step that this call belongs to has already returned")

var errGoexit = &codedError{code: FailurePanic, cause: errors.New("the handler called runtime.Goexit")}

func (p *pass) startReplay() {
	j := &p.run.journal
	p.replay, p.running = journal.NewReplay(j.entries, j.inherited, !p.noStandIns), make(map[*stepRun]bool)
	p.resolving = make(map[journal.Path]bool)
}

func (p *pass) notify() {
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

// halt stops the pass, and returns the first reason. Steps in flight may still finish and record.
func (p *pass) halt(reason error) error {
	if p.stop == nil {
		p.stop = reason
		p.notify()
	}
	return p.stop
}

// failSteps ends the attempt, and keeps the running steps from recording an outcome.
func (p *pass) failSteps(reason error) error {
	for s := range p.running {
		s.stopped = true
	}
	return p.halt(reason)
}

// releaseUsed settles a run that has started and has no entry, unless there is nothing to settle.
func (r *Run) releaseUsed(ctx context.Context, m *meter) {
	if !m.settled && (m.Run > 0 || len(m.reported) > 0) {
		settlement := m.settlement()
		settlement.Suspended = r.journal.pass.stop == ErrWaiting
		r.release(ctx, m, settlement)
	}
}

// releaseRunningSteps stores the usage of the steps that outlive the attempt, such as those around the waits
// of a suspended handler.
func (r *Run) releaseRunningSteps(ctx context.Context) {
	r.journal.mu.Lock()
	defer r.journal.mu.Unlock()
	p := r.journal.pass
	if p == nil {
		return
	}
	var meters []*meter
	for s := range p.running {
		if s.counted || len(s.meter.reported) == 0 {
			continue
		}
		if s.calls == 0 { // it is still working, and may report more
			s.meter.reported = rules.MergeAmounts(s.meter.reported, s.meter.Estimate, func(used, estimate uint64) uint64 { return max(used, estimate) })
		}
		meters = append(meters, s.meter)
	}
	for _, m := range meters {
		r.releaseUsed(ctx, m)
	}
}
