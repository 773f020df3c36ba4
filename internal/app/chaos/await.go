//go:build unix

package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	pollInterval = 100 * time.Millisecond
	// restTime is how long nothing has to run until jobs that still wait count as left over.
	restTime = 3 * time.Second
	// nearDelay is the longest delay of a job that the round without faults waits for.
	nearDelay = time.Minute
	// maxAllowances ends a round whose jobs make new ones for ever.
	maxAllowances = 10
)

// progress has the stages of a round. Each channel is closed once.
type progress struct {
	// idle: the jobs have ended, so no further fault is of use. healed: all faults are over.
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

// backlog counts the jobs that have not ended, without those of schedules.
type backlog struct{ ready, running, waiting int }

func (b backlog) open() int { return b.ready + b.running + b.waiting }

// awaitJobs waits until all faults are over, and the jobs have ended or stand still.
func (d *round) awaitJobs(ctx context.Context, p *progress) error {
	var last backlog
	changed, openChanged := d.now(), d.now()
	for retry.Sleep(ctx, pollInterval) {
		submitted := isClosed(p.submitted) // before the count, which then has all its jobs
		now, clockMs, err := d.countJobs(ctx)
		if err != nil && !isClosed(p.healed) {
			continue
		}
		if err == nil && now != last {
			if changed = d.now(); now.open() != last.open() {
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
			if over, err := d.baselineOver(done, submitted, last); over {
				return err
			}
			continue
		}
		var healed time.Duration
		d.locked(func(h *history) { healed = max(h.from, h.healed()) })
		if done || d.now() > max(healed, openChanged)+d.allowance() || d.now() > healed+maxAllowances*d.allowance() {
			return nil
		}
	}
	return context.Cause(ctx)
}

// atRest tells whether all jobs have ended that can end. Some cannot: they wait for a person, for
// next week, or for a worker of another kind.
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
		if due := record.Runs.NotBeforeMs; err != nil || due > clockMs && due-clockMs < uint64(nearDelay.Milliseconds()) {
			return false
		}
	}
	return true
}

// baselineOver tells whether the round without faults is over, and why it is no measure.
func (d *round) baselineOver(done, submitted bool, last backlog) (bool, error) {
	var attempts int
	d.locked(func(h *history) { attempts = len(h.attempts) })
	switch limit := max(d.Time, time.Minute); {
	case done && attempts == 0 && last.open() == 0:
		return true, errors.New("no job was submitted: --submit has to use the addresses in $HOLDFAST_ADDRS or $HOLDFAST_HTTP" + lastLine(logPath(d.Dir, submitter)))
	case done && attempts == 0:
		return true, fmt.Errorf("no worker has taken any of the %s: it has to use the addresses in $HOLDFAST_ADDRS or $HOLDFAST_HTTP, and to ask for their kinds%s",
			counted(last.open(), "job"), lastLine(logPath(d.Dir, workerName(0))))
	case done || d.now() < limit:
		return done, nil
	case !submitted:
		return true, fmt.Errorf("--submit has not ended after %v: it has to submit its jobs once, and end", limit)
	default:
		return true, fmt.Errorf("%s had not ended after %v: submit fewer or shorter jobs, or give more --time", counted(last.open(), "job"), limit)
	}
}

// countJobs also notes who leads.
func (d *round) countJobs(ctx context.Context) (b backlog, clockMs uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	scheduled, err := d.scheduledKinds(ctx)
	if err != nil {
		return b, 0, err
	}
	var answer registry.AnswerInfo
	counts, err := d.observer.WorkCounts(registry.WithAnswerInfo(ctx, &answer))
	if err != nil {
		return b, 0, err
	}
	for _, c := range counts {
		if !scheduled[c.Kind] {
			b = backlog{b.ready + int(c.Ready), b.running + int(c.Running), b.waiting + int(c.Waiting)}
		}
	}
	d.locked(func(h *history) {
		if n := len(h.leaders); n == 0 || h.leaders[n-1].label != answer.LeaderID || d.now()-h.leaders[n-1].to > time.Second {
			h.leaders = append(h.leaders, labelled{span{from: d.now()}, answer.LeaderID})
		}
		h.leaders[len(h.leaders)-1].to = d.now()
	})
	return b, answer.ClockMs, nil
}

// awaitWorkers finds workers that hang although the others have done the jobs, and lets handlers
// that have lost their lease show for how long they go on.
func (d *round) awaitWorkers(ctx context.Context) {
	if d.baseline == nil {
		return
	}
	d.mu.Lock()
	copies := slices.DeleteFunc(slices.Clone(d.copies), func(w *workerProcess) bool { return w == nil })
	d.mu.Unlock()
	// A request for work may wait for a minute. Without its connection a sound worker asks again at once.
	reset := d.now()
	for _, w := range copies {
		d.resetLinks(w.id)
	}
	for waiting := true; waiting && d.now() < reset+d.allowance() && retry.Sleep(ctx, pollInterval); {
		d.locked(func(h *history) {
			waiting = slices.ContainsFunc(h.attempts, func(a *attempt) bool { return a.lost != 0 && a.handler.to == 0 && a.worker.to == 0 })
			// A copy may be one process that hangs, or many that fail to start.
			h.silent = nil
			for _, w := range copies {
				if d.baseline.asksForWork() && !slices.ContainsFunc(h.workers, func(start *worker) bool { return start.index == w.index && start.asked >= reset }) {
					h.silent, waiting = append(h.silent, d.copies[w.index].worker), true
				}
			}
		})
	}
}
