//go:build unix

package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	pollInterval = 100 * time.Millisecond
	// restTime is how long the cluster must be idle before waiting jobs count as left over.
	restTime = 3 * time.Second
	// nearDelay is the longest job delay that the baseline round waits for.
	nearDelay = time.Minute
	// maxAllowances bounds a round whose jobs keep creating new jobs.
	maxAllowances = 10
	// fallbackWake is how long a job stays suspended if its worker dies before it has confirmed that.
	fallbackWake = 30 * time.Second
)

// progress signals the stages of a round. Each channel is closed once.
type progress struct {
	// idle: the jobs have finished, so further faults are pointless. healed: all faults are over.
	submitted, idle, healed chan struct{}
}

func isClosed(stage <-chan struct{}) bool {
	select {
	case <-stage:
		return true
	default:
		return false
	}
}

// backlog counts unfinished jobs, excluding scheduled ones.
type backlog struct{ ready, running, waiting int }

func (b backlog) open() int { return b.ready + b.running + b.waiting }

// awaitJobs waits until all faults are over, and the jobs have finished or stalled.
func (d *round) awaitJobs(ctx context.Context, p *progress) error {
	var last backlog
	changed, openChanged := d.now(), d.now()
	for retry.Sleep(ctx, pollInterval) {
		submitted := isClosed(p.submitted) // read first, so that the count includes all its jobs
		now, clockMs, err := d.countJobs(ctx)
		if err != nil && !isClosed(p.healed) {
			continue
		}
		if err == nil && now != last {
			changed = d.now()
			if now.open() != last.open() {
				openChanged = changed
			}
			last = now
		}
		done := err == nil && submitted && d.atRest(ctx, now, d.now()-changed, clockMs)
		if done && !isClosed(p.idle) {
			close(p.idle)
		}
		if !isClosed(p.healed) {
			continue
		}
		if d.baseline == nil {
			over, err := d.baselineOver(done, submitted, last)
			if err != nil && submitted && d.anyUnfinished(ctx, isRejected) {
				return nil // they never finish, and the verdict says why
			}
			if over {
				return err
			}
			continue
		}
		var healed time.Duration
		d.locked(func(h *history) { healed = max(h.from, h.healed()) })
		stalled := d.now() > max(healed, openChanged)+d.allowance()
		if stalled && d.anyUnfinished(ctx, wakesByItself) {
			stalled, openChanged = false, d.now()+fallbackWake
		}
		if done || stalled || d.now() > healed+fallbackWake+maxAllowances*d.allowance() {
			return nil
		}
	}
	return context.Cause(ctx)
}

// anyUnfinished reports whether an unfinished job is known to meet a condition.
func (d *round) anyUnfinished(ctx context.Context, condition func(*registry.ProcessRecord) bool) bool {
	for record, err := range d.observer.AllNonTerminal(ctx) {
		if err != nil || condition(&record) {
			return err == nil
		}
	}
	return false
}

// wakesByItself reports whether a job is provisionally suspended, or has just been woken from that.
func wakesByItself(job *registry.ProcessRecord) bool {
	return job.Runs.Parked != nil && job.Runs.Parked.Provisional || job.Runs.LateCall != nil
}

// isRejected reports whether a job is retried without end, until other code is deployed.
func isRejected(job *registry.ProcessRecord) bool {
	return slices.Contains(rejections, rules.FailureCode(job))
}

// atRest reports whether every job that can finish has finished. Some cannot: they wait for a
// person, a distant time, or a worker of another kind.
func (d *round) atRest(ctx context.Context, now backlog, unchanged time.Duration, clockMs uint64) bool {
	switch {
	case now.open() == 0:
		return true
	case now.running > 0 || unchanged < restTime:
		return false
	case d.baseline != nil:
		return now.open() <= d.baseline.open()
	case now.ready > 0 && unchanged < d.Patience:
		return false
	}
	for record, err := range d.observer.AllNonTerminal(ctx) {
		due := record.Runs.NotBeforeMs
		dueSoon := due > clockMs && due-clockMs < uint64(nearDelay.Milliseconds())
		if err != nil || dueSoon && !isRejected(&record) {
			return false
		}
	}
	return true
}

// baselineOver reports whether the baseline round is over, with an error if it is unusable.
func (d *round) baselineOver(done, submitted bool, last backlog) (bool, error) {
	var attempts int
	d.locked(func(h *history) { attempts = len(h.attempts) })
	switch limit := max(d.Time, time.Minute); {
	case done && attempts == 0 && last.open() == 0:
		return true, errors.New("no job was submitted: --submit must use the addresses in $HOLDFAST_ADDRS or $HOLDFAST_HTTP" + lastLine(logPath(d.Dir, submitter)))
	case done && attempts == 0:
		return true, fmt.Errorf("no worker claimed any of the %s: the worker must use the addresses in $HOLDFAST_ADDRS or $HOLDFAST_HTTP and handle these job kinds%s",
			counted(last.open(), "job"), lastLine(logPath(d.Dir, workerName(0))))
	case done || d.now() < limit:
		return done, nil
	case !submitted:
		return true, fmt.Errorf("--submit did not exit within %v: it must submit its jobs once and then exit", limit)
	default:
		return true, fmt.Errorf("%s did not finish within %v: submit fewer or shorter jobs, or increase --time", counted(last.open(), "job"), limit)
	}
}

// countJobs also records the current leader.
func (d *round) countJobs(ctx context.Context) (b backlog, clockMs uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	schedules, err := d.readSchedules(ctx)
	if err != nil {
		return b, 0, err
	}
	var answer registry.AnswerInfo
	counts, err := d.observer.WorkCounts(registry.WithAnswerInfo(ctx, &answer))
	if err != nil {
		return b, 0, err
	}
	for _, c := range counts {
		own := backlog{int(c.Ready), int(c.Running), int(c.Waiting)}
		if schedules[c.Kind] != nil {
			if own, err = d.countUnscheduled(ctx, schedules, c.Kind); err != nil {
				return b, 0, err
			}
		}
		b = backlog{b.ready + own.ready, b.running + own.running, b.waiting + own.waiting}
	}
	d.locked(func(h *history) {
		if n := len(h.leaders); n == 0 || h.leaders[n-1].label != answer.LeaderID || d.now()-h.leaders[n-1].to > time.Second {
			h.leaders = append(h.leaders, labelled{span{from: d.now()}, answer.LeaderID})
		}
		h.leaders[len(h.leaders)-1].to = d.now()
	})
	return b, answer.ClockMs, nil
}

// countUnscheduled counts the unfinished jobs of a kind that its schedules did not create.
func (d *round) countUnscheduled(ctx context.Context, s schedules, kind string) (b backlog, err error) {
	for record, err := range d.observer.AllProcesses(registry.WithoutLocks(registry.WithView(ctx)), registry.ProcessListFilter{Status: registry.StatusRunning, Kind: kind}) {
		switch phase := jobs.ServedView(&record).Phase; {
		case err != nil:
			return b, err
		case s.created(&record):
		case phase == registry.PhaseQueued:
			b.ready++
		case phase == registry.PhaseRunning:
			b.running++
		default:
			b.waiting++
		}
	}
	return b, nil
}

// awaitWorkers detects workers that hang even though others finished the jobs, and waits for
// handlers that lost their lease, to measure how long they keep running.
func (d *round) awaitWorkers(ctx context.Context) {
	if d.baseline == nil {
		return
	}
	reset := d.resetWorkers()
	for waiting := true; waiting && d.now() < reset+d.allowance() && retry.Sleep(ctx, pollInterval); {
		d.locked(func(h *history) {
			waiting = slices.ContainsFunc(h.attempts, func(a *attempt) bool { return a.lost != 0 && a.handler.to == 0 && a.worker.to == 0 })
			if d.baseline.asksForWork() {
				h.silent = d.silentWorkers(reset)
			}
			waiting = waiting || len(h.silent) > 0
		})
	}
}

// resetWorkers closes the connections of all workers, and returns the time before that. A long poll
// may block for a minute, but after a reset a healthy worker polls again immediately.
func (d *round) resetWorkers() time.Duration {
	d.mu.Lock()
	copies := slices.DeleteFunc(slices.Clone(d.copies), func(w *workerProcess) bool { return w == nil })
	d.mu.Unlock()
	reset := d.now()
	for _, w := range copies {
		d.resetLinks(w.id)
	}
	return reset
}

// silentWorkers returns the last process of each copy that has not asked since a time. A copy may
// be one process that hangs, or many that fail to start. It needs the lock.
func (d *round) silentWorkers(since time.Duration) (silent []*worker) {
	for _, w := range d.copies {
		if w != nil && !slices.ContainsFunc(d.history.workers, func(start *worker) bool { return start.index == w.index && start.asked >= since }) {
			silent = append(silent, w.worker)
		}
	}
	return silent
}
