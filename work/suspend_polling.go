package work

import (
	"math/bits"
	"time"
)

// A branch that polls wakes its job again and again, and each replay starts the code of a slower branch anew.
// This file keeps the job in the worker until that branch has had the time to make its call. Spec 9.14.

const (
	// firstPatientAttempt spares the jobs that wait only a few times.
	firstPatientAttempt = 16
	// missedCallTTL is how long a worker remembers a missed call of a job that it does not get again.
	missedCallTTL = 10 * time.Minute
)

// patient reports whether the attempt waits even for a branch that may not exist. One that heeds its context
// ends without a late call. Such attempts get rarer, and go by a number that all workers share.
func (r *Run) patient() bool {
	return r.attempt >= firstPatientAttempt && bits.OnesCount64(r.attempt) == 1
}

// noteMissedCall remembers a late call that found its job already woken.
func (w *Worker) noteMissedCall(jobID string, lateBy time.Duration) {
	w.missedCalls.Store(jobID, &lateBy)
	time.AfterFunc(missedCallTTL, func() { w.missedCalls.CompareAndDelete(jobID, &lateBy) })
}

// polls reports whether a timer would wake the job before its suspension is confirmed, or ends by itself.
func (p *pass) polls() bool {
	for w := range p.waits {
		if w.UntilMs > 0 && p.run.journal.until(w.UntilMs) <= fallbackWakeDelay {
			return true
		}
	}
	return false
}

// patienceLeft is called when the job could be suspended, and returns how much longer it stays. The time
// counts from the first such moment, so that a poll does not extend it.
func (p *pass) patienceLeft() time.Duration {
	if !p.named {
		return 0
	}
	r := p.run
	if p.idleAt.IsZero() {
		p.idleAt = time.Now()
	}
	if lateBy, missed := r.worker.missedCalls.LoadAndDelete(r.process.ID); missed {
		p.patience = max(p.patience, *lateBy.(*time.Duration)+r.replayTimeout())
	}
	waited := time.Since(p.idleAt)
	limit, branches := r.longestWait(waited), p.checkedByBranch.Load() && p.contextChecks.Load() > 0
	for w := range p.waits {
		branches = branches || w.inBranch
		if deadline, has := w.ctx.Deadline(); has { // it would not have limited the suspension
			limit = min(limit, deadline.Sub(p.idleAt)/2)
		}
	}
	if branches && r.patient() && p.polls() {
		// This is about as long as the earlier attempts have waited for branches, in all.
		p.patience = max(p.patience, min(time.Duration(r.attempt)*concurrentQuietTime, confirmDelay))
	}
	return min(p.patience, limit) - waited
}
