package workload

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/work"
)

// calmStageTimeout bounds the wait for a situation, which the run then reports as missed.
const calmStageTimeout = 10 * time.Second

// quotaSituations is what the attempts have met so far.
type quotaSituations struct {
	// fullNs is since when the state has been over its quota, or 0.
	fullNs                         atomic.Int64
	usedHeadroom, rejected, waited atomic.Bool
}

func (q *quotaSituations) note(a *history.Attempt) {
	stepped, fullNs := len(a.Effects)+len(a.Runs) > 0, q.fullNs.Load()
	if stepped && a.Return == history.Completed && fullNs > 0 && fullNs <= a.BeganNs {
		q.usedHeadroom.Store(true)
	}
	if stepped && a.Rejected != nil {
		q.rejected.Store(true)
	}
	if a.Rejected != nil && a.Rejected.Stored {
		q.waited.Store(true)
	}
}

// FillWithoutFaults brings about the situations that the fills have missed. Those go by the clock, so
// faults can keep every job from meeting them.
func (ws *Workers) FillWithoutFaults(ctx context.Context) (err error) {
	ws.endFaults()
	f, seen := ws.newFiller("last-"+ballastKind), &ws.quotaSeen
	if !seen.usedHeadroom.Load() {
		err = f.witness(ctx, overQuota, &seen.usedHeadroom, &seen.usedHeadroom)
	}
	if err == nil && !seen.waited.Load() {
		seen.rejected.Store(false)
		err = f.witness(ctx, noHeadroom, &seen.rejected, &seen.waited)
	}
	return err
}

// witness fills the state and starts a worker. It frees the state once met is set, and ends once done is.
func (f *filler) witness(ctx context.Context, percent uint64, met, done *atomic.Bool) error {
	name := fmt.Sprint("witness-", percent)
	for i := range 3 {
		id, plan := fmt.Sprint(name, "-", i), history.Plan{Acts: []history.Act{history.Step}}
		f.mu.Lock()
		f.plans[id] = plan
		f.mu.Unlock()
		if _, err := work.Submit(ctx, f.outside, worker.Kind, plan, append(worker.Policy(0), work.ID(id), work.Priority(2))...); err != nil {
			return err
		}
		f.track(id)
	}
	if err := f.register(ctx); err != nil {
		return err
	}
	began := f.recorder.NowNs()
	if err := f.raise(ctx, percent); err != nil {
		return err
	}
	fill := history.Fill{BeganNs: began, RisingNs: began, FullNs: f.recorder.NowNs()}
	f.quotaSeen.fullNs.Store(fill.FullNs)
	p, err := f.start(name, 16)
	if err != nil {
		return err
	}
	awaitFlag(ctx, met)
	f.quotaSeen.fullNs.Store(0)
	fill.FreeingNs = f.recorder.NowNs()
	fill.LowNs = fill.FreeingNs
	f.prune(ctx)
	fill.EndNs = f.recorder.NowNs()
	f.recorder.Fill(fill)
	awaitFlag(ctx, done)
	return errors.Join(ctx.Err(), p.end(syscall.SIGTERM))
}

func awaitFlag(ctx context.Context, flag *atomic.Bool) {
	ctx, cancel := context.WithTimeout(ctx, calmStageTimeout)
	defer cancel()
	for !flag.Load() && retry.Sleep(ctx, 20*time.Millisecond) {
	}
}
