package chaos

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// grace is how long a handler may keep running after losing its lease.
const grace = 2 * time.Second

// checkLateWork finds writes, handlers and payments that outlived their lease.
func (j *roundChecker) checkLateWork() {
	for _, w := range j.unfenced {
		if next := j.takenOver(w.job, w.worker, w.at); next != nil {
			j.add(LevelFault, checkLateWrite, w.job, j.kindOf(w.job), w.at, "received an unfenced write from %s, %s after %s had taken it over", w.worker.name, seconds(w.at-next.granted), next.worker.name)
		}
	}
	wentOn := func(job string, w *worker, late span, verb string) {
		if took := w.awake(late) - j.paymentWait(job, w, late); took > grace {
			j.add(LevelFault, checkWentOn, fmt.Sprintf("handler %q", j.kindOf(job)), j.kindOf(job), late.to, "%s %s after losing its lease: %s on %s", verb, seconds(took), job, w.name)
		}
	}
	reporting := make(map[*worker]bool)
	for _, a := range j.attempts {
		reporting[a.worker] = reporting[a.worker] || a.handler.from != 0
		if a.lost != 0 {
			wentOn(a.job, a.worker, span{a.lost, min(j.to, cmp.Or(a.handler.to, a.worker.to, j.to))}, "kept running for")
		}
	}
	// For workers that do not report their handlers, only a payment shows that one is still running.
	for _, p := range j.payments {
		if next := j.takenOver(p.job, p.worker, p.at); next != nil && !reporting[p.worker] {
			wentOn(p.job, p.worker, span{next.granted, p.at}, "requested a payment")
		}
	}
}

// paymentWait returns the part of a span during which a handler waited for a delayed payment
// response. Finishing a payment that is already in flight is correct behavior.
func (j *roundChecker) paymentWait(job string, w *worker, s span) (owed time.Duration) {
	for _, p := range j.payments {
		if p.spoiled == answerLate && p.job == job && p.worker == w && p.at < s.from {
			owed += span{p.at, p.at + lateBy}.overlap(s)
		}
	}
	return owed
}

func (j *roundChecker) checkWorkers() {
	activity := "polling for jobs"
	if j.locks != nil {
		activity = "holding, awaiting or observing any lock"
	}
	for _, w := range j.silent {
		why := ""
		for _, start := range j.workers {
			if start.index == w.index && start.exit != "" && start.asked == 0 {
				why = fmt.Sprintf(": it exits on startup (%s)", start.exit)
			}
		}
		if w.next {
			why = ", in the next version" + why
		}
		j.add(LevelFault, checkHangs, w.name, noKind, j.to, "stopped %s after the faults%s", activity, why)
	}
	for _, w := range j.workers {
		if w.stubborn {
			j.add(LevelNote, checkExit, w.name, "SIGTERM", w.to, "did not exit within 30 s of SIGTERM and was killed")
		} else if w.exit != "" {
			j.add(LevelNote, checkExit, w.name, w.exit, w.to, "exited unexpectedly (%s) and was restarted", w.exit)
		}
	}
	// A submit may wait for its jobs, so it counts as hung only if all of them have finished.
	if errors.Is(j.submitFailure, errSubmitHangs) && j.open() == 0 {
		j.add(LevelFault, checkHangs, "--submit", "--submit", j.to, "hangs under faults: %v", j.submitFailure)
	} else if j.submitFailure != nil {
		j.add(LevelNote, checkExit, "--submit", "--submit", j.to, "failed under faults: %v", j.submitFailure)
	}
}
