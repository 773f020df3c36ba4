package workload

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/registry"
)

// ballastKind is the kind of the old jobs that fill the state. No worker claims them.
const ballastKind = "ballast"

// The sizes at which a fill pauses, in percent of the quota. Each keeps its distance from the levels
// of spec A16, because the workload changes the size too.
const (
	overQuota   = 104
	lowHeadroom = 124
	noHeadroom  = 150
)

// pruneTimeout bounds the deletion of the ballast. It exceeds the recovery from any fault.
const pruneTimeout = time.Minute

// Quota returns a state quota that the workload alone does not reach in a run of this length.
func Quota(length time.Duration) uint64 { return 2<<20 + uint64(length/time.Second)*128<<10 }

// pauseIfFull keeps a retry loop from spinning, because the client does not back off after
// QuotaExceeded.
func pauseIfFull(ctx context.Context, err error) {
	if _, full := worker.StateSize(err); full {
		retry.Sleep(ctx, 100*time.Millisecond)
	}
}

// filler fills the state with finished jobs that have large outputs. It registers them while there
// is room, because only a completion is accepted all the way to the end of the headroom.
type filler struct {
	*Workers
	// name is the prefix of the ballast's IDs.
	name   string
	output registry.ProcessAwaitOutput
	// unfinished has the ballast that is registered but has no output yet.
	unfinished []string
	registered int
}

func (ws *Workers) newFiller(name string) *filler {
	text := strings.Repeat("x", int(min(ws.Quota/100, registry.MaxJSONBytes/4)))
	return &filler{Workers: ws, name: name, output: success(strconv.Quote(text))}
}

// fill repeatedly fills the state and frees it, until the load ends. It leaves the state freed.
func (ws *Workers) fill(load context.Context) error {
	f := ws.newFiller(ballastKind)
	for ws.rest(load, 2*time.Second, 3*time.Second); load.Err() == nil; ws.rest(load, 2*time.Second, 3*time.Second) {
		if err := f.cycle(load); err != nil {
			return fmt.Errorf("fill the state: %w", err)
		}
	}
	return nil
}

// cycle fills the state in three stages, and then deletes the ballast.
func (f *filler) cycle(load context.Context) error {
	if err := f.register(load); err != nil || load.Err() != nil {
		return err
	}
	f.belowQuota.Lock()
	defer f.belowQuota.Unlock()
	fill := history.Fill{BeganNs: f.recorder.NowNs()}
	stage := func(percent uint64, hold time.Duration) (reachedNs int64, err error) {
		if err = f.raise(load, percent); err != nil || load.Err() != nil {
			return math.MaxInt64, err
		}
		reachedNs = f.recorder.NowNs()
		f.quotaSeen.fullNs.CompareAndSwap(0, reachedNs)
		f.recorder.Note("the state has reached %d%% of its quota", percent)
		f.rest(load, hold, hold+time.Second/2)
		return reachedNs, nil
	}
	var errs [3]error
	fill.FullNs, errs[0] = stage(overQuota, time.Second)
	fill.RisingNs = f.recorder.NowNs()
	fill.LowNs, errs[1] = stage(lowHeadroom, 3*time.Second/2)
	// Results wait for longer than a lease lasts without renewals.
	_, errs[2] = stage(noHeadroom, 3*worker.LeaseTTL/2)
	f.quotaSeen.fullNs.Store(0)
	fill.FreeingNs = f.recorder.NowNs()
	fill.FullNs, fill.LowNs = min(fill.FullNs, fill.FreeingNs), min(fill.LowNs, fill.FreeingNs)
	f.prune(context.WithoutCancel(load))
	fill.EndNs = f.recorder.NowNs()
	f.recorder.Fill(fill)
	return errors.Join(errs[:]...)
}

func (f *filler) nextBallast() registry.ProcessRegistration {
	f.registered++
	r := registration(fmt.Sprint(f.name, "-", f.registered), "", registry.FencingOptional)
	r.Identity.Kind = ballastKind
	return r
}

// register adds enough ballast to fill an empty state.
func (f *filler) register(load context.Context) error {
	needed := int(f.Quota*noHeadroom/100)/len(f.output.Value) + 1
	for load.Err() == nil && len(f.unfinished) < needed {
		var ops []model.Op
		var ids []string
		for range min(needed-len(f.unfinished), registry.MaxBatchOperations) {
			r := f.nextBallast()
			ops, ids = append(ops, model.RegisterProcess{Registration: r}), append(ids, r.ID)
		}
		if _, err := perform(load, f.patient, model.Batch{Ops: ops}); err == nil {
			f.unfinished = append(f.unfinished, ids...)
		} else if !retry.Transient(err) {
			return err
		}
	}
	return nil
}

// raise completes ballast until the state has reached a size. It learns the size from a rejected
// registration, because the cluster's status waits for members that a fault has cut off.
func (f *filler) raise(load context.Context, target uint64) error {
	for load.Err() == nil {
		probe := f.nextBallast()
		_, err := f.patient.RegisterProcess(load, probe)
		percent, full := worker.StateSize(err)
		count := 2 // each adds about 2% of the quota
		switch {
		case err == nil:
			f.unfinished, count = append(f.unfinished, probe.ID), 5
		case full && percent >= target:
			return nil
		case !full && retry.Transient(err):
			continue
		case !full:
			return err
		case len(f.unfinished) == 0:
			return fmt.Errorf("all ballast is used up at %d%% of the quota", percent)
		}
		var ops []model.Op
		for _, id := range f.unfinished[:min(count, len(f.unfinished))] {
			ops = append(ops, model.CompleteProcess{ProcessID: id, Output: f.output})
		}
		_, err = perform(load, f.patient, model.Batch{Ops: ops})
		if _, full := worker.StateSize(err); err == nil {
			f.unfinished = f.unfinished[len(ops):]
		} else if full {
			pauseIfFull(load, err)
		} else if !retry.Transient(err) {
			return err
		}
	}
	return nil
}

// prune deletes the finished ballast. If it cannot, the checkers find that the cluster did not drain.
func (f *filler) prune(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, pruneTimeout)
	defer cancel()
	for ctx.Err() == nil {
		_, err := f.patient.PruneProcesses(ctx, math.MaxInt64, registry.ProcessListFilter{Kind: ballastKind})
		if err == nil {
			f.recorder.Note("old jobs were deleted")
			return
		}
		f.recorder.Note("failed to delete old jobs: %v", err)
		f.rest(ctx, 100*time.Millisecond, 300*time.Millisecond)
	}
}
