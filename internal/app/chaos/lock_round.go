//go:build unix

package chaos

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

const (
	// warmUp lets all copies start and share the locks, after the first grant of a round.
	warmUp = 3 * time.Second
	// steadyTime is the least time for which the baseline is watched after that.
	steadyTime = 5 * time.Second
	// faultsPerRound does not include those that end the round.
	faultsPerRound = 6
	// takeoverTTLs bounds a fault whose worker has no rival.
	takeoverTTLs = 3
)

// playLocks is play for a run without jobs.
func (d *round) playLocks(ctx context.Context) error {
	if d.Submit != nil { // it may reset the user's store, so no worker runs yet
		limited, cancel := context.WithTimeout(ctx, d.commandLimit())
		defer cancel()
		err := d.submit(limited)
		if err != nil && limited.Err() != nil {
			return fmt.Errorf("--submit did not exit within %v", d.commandLimit())
		} else if err != nil {
			return err
		}
	}
	ctx, stop := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer stop()
	for i := range d.Copies {
		tasks.Go(func() { d.supervise(ctx, i) })
	}
	tasks.Go(func() {
		for retry.Sleep(ctx, pollInterval) {
			_, _, _ = d.countJobs(ctx) // for the leaders on the timeline
		}
	})
	if !d.await(ctx, d.commandLimit(), (*history).anyGrant) {
		return fmt.Errorf("no worker acquired a lock within %v: the worker must use the addresses in $HOLDFAST_ADDRS or $HOLDFAST_HTTP%s",
			d.commandLimit(), lastLine(logPath(d.Dir, workerName(0))))
	}
	if d.baseline == nil {
		d.watchBaseline(ctx)
	} else {
		d.injectLockFaults(ctx)
		d.awaitRecovery(ctx)
	}
	d.locked(func(h *history) { h.to = d.now() })
	return nil
}

// await polls a condition under the lock, and reports whether it was met within the limit.
func (d *round) await(ctx context.Context, limit time.Duration, condition func(*history) bool) (met bool) {
	for deadline := d.now() + limit; !met && d.now() < deadline && retry.Sleep(ctx, pollInterval); {
		d.locked(func(h *history) { met = condition(h) })
	}
	return met
}

// watchBaseline learns what the program does when it is left alone.
func (d *round) watchBaseline(ctx context.Context) {
	retry.Sleep(ctx, warmUp)
	from, fewest, fewestLasting := d.now(), math.MaxInt, math.MaxInt
	d.await(ctx, MaxTime, func(h *history) bool {
		held := h.locks.heldAt(d.now(), 0)
		fewest = min(fewest, len(held))
		fewestLasting = min(fewestLasting, countLasting(held, d.now()))
		h.locks.held, h.locks.lasting = fewest, fewestLasting
		window := max(h.ttl, steadyTime)
		h.locks.regular = len(d.silentWorkers(d.now()-window)) == 0
		return d.now() > from+max(window, d.watch)
	})
}

// extendBaseline repeats the baseline for as long as the rounds that did not recover. A program may
// also hold fewer locks, or fall silent, because it has finished its work.
func (r *run) extendBaseline(ctx context.Context, rounds []*history) error {
	first := r.baseline
	recovered := func(h *history) bool { return h.locks.matches(first.locks) && len(h.silent) == 0 }
	suspects := slices.DeleteFunc(slices.Clone(rounds), recovered)
	if len(suspects) == 0 || ctx.Err() != nil {
		return nil
	}
	for _, h := range suspects {
		r.watch = max(r.watch, max(h.from, h.healed())-h.from+2*first.ttl)
	}
	r.say("a round did not recover: repeating the baseline for %s, to see whether the faults are the cause", seconds(r.watch))
	r.baseline = nil
	second, err := r.playRound(ctx, 0)
	if err != nil {
		return err
	}
	first.locks.held = min(first.locks.held, second.locks.held)
	first.locks.lasting = min(first.locks.lasting, second.locks.lasting)
	first.locks.regular = first.locks.regular && second.locks.regular
	for _, h := range suspects {
		if !first.locks.regular {
			h.silent = nil
		}
		h.locks.excused = recovered(h)
	}
	return nil
}

// injectLockFaults strikes one fault after the other, and returns when all are healed.
func (d *round) injectLockFaults(ctx context.Context) {
	// How often this is used depends on timing, so it must not be the source of the plan.
	random := rand.New(rand.NewPCG(d.Seed, uint64(d.history.number)))
	for dealt := 0; dealt < faultsPerRound && ctx.Err() == nil && (dealt == 0 || d.now() < d.until); dealt++ {
		next, ok := d.plan.next()
		if !ok || next.fault == outage && d.now()+d.Outage > d.until && !d.plan.onlyOutage() {
			continue
		}
		t := d.aim(ctx, random, nil)
		if t == nil {
			return
		}
		if d.plan.moments[next.fault] != nil {
			d.strikeWorker(ctx, next, t)()
		} else if err := d.strikeCluster(ctx, next.fault); err != nil {
			d.fail(fmt.Errorf("%s: %w; see %s", next.fault, err, logPath(d.Dir, nodesLog)))
		}
	}
	// A candidate that gives up after a loss is hidden by the others, and cured by a restart. So the
	// round ends by superseding each holder in turn, without a kill.
	faults := slices.DeleteFunc([]string{pauseWorker, cutWorker}, func(name string) bool { return !d.injects(name) })
	var struck []int
	for i := 0; i < d.Copies && len(faults) > 0; i++ {
		t := d.aim(ctx, random, struck)
		if t == nil {
			return
		}
		struck = append(struck, t.worker.index)
		d.strikeWorker(ctx, strike{faults[i%len(faults)], afterGrant}, t)()
	}
}

// aim returns a holder at a random moment after a grant. A stable program makes no grants, so it
// falls back to a present holder, preferably of a copy that is not to be spared. It returns nil if
// no lock is held any more.
func (d *round) aim(ctx context.Context, random *rand.Rand, spare []int) *trap {
	longestDelay := min(d.baseline.locks.typicalHold(), momentWait)
	for deadline := d.now() + d.allowance(); d.now() < deadline && ctx.Err() == nil; {
		fresh := d.awaitMoment(ctx, afterGrant, momentWait, nil)
		if fresh != nil {
			close(fresh.release)
		}
		retry.Sleep(ctx, time.Duration(random.Float64()*float64(longestDelay)))
		var t *trap
		d.locked(func(h *history) {
			held := h.locks.heldAt(d.now(), 0)
			held = prefer(held, func(l *hold) bool { return !slices.Contains(spare, l.worker.index) })
			held = prefer(held, func(l *hold) bool { return fresh != nil && l.name == fresh.job })
			if len(held) > 0 {
				l := held[random.IntN(len(held))]
				t = &trap{worker: d.copies[l.worker.index], job: l.name, release: make(chan struct{})}
			}
		})
		if t != nil {
			return t
		}
	}
	return nil
}

// prefer returns the leases that match, or all if none does.
func prefer(held []*hold, matches func(*hold) bool) []*hold {
	if !slices.ContainsFunc(held, matches) {
		return held
	}
	return slices.DeleteFunc(held, func(l *hold) bool { return !matches(l) })
}

// awaitTakeover lasts for as long as a fault of a worker should.
func (d *round) awaitTakeover(ctx context.Context, f *fault) {
	d.await(ctx, MaxTime, func(h *history) bool {
		struck := h.locks.struckBy(f)
		limit := restartDelay // if it has just released its last lock
		for _, l := range struck {
			limit = max(limit, takeoverTTLs*l.ttl)
		}
		return d.now() > f.from+limit || takenOver(struck, d.now(), d.baseline.locks.writes > 0)
	})
}

// awaitRecovery waits until the program holds its locks again and no worker is silent. It takes the
// greatest count, because any single one may fall into a handover.
func (d *round) awaitRecovery(ctx context.Context) {
	// Work that has outlived its lock needs this long to become a fault.
	retry.Sleep(ctx, max(d.baseline.ttl, grace))
	reset := d.resetWorkers()
	d.await(ctx, d.allowance(), func(h *history) bool {
		held := h.locks.heldAt(d.now(), reset)
		h.locks.held = max(h.locks.held, len(held))
		h.locks.lasting = max(h.locks.lasting, countLasting(held, d.now()))
		if d.baseline.locks.regular {
			h.silent = d.silentWorkers(reset)
		}
		return h.locks.matches(d.baseline.locks) && len(h.silent) == 0
	})
}
