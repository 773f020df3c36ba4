package chaos

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// grace is how long a handler may go on after its lease was lost.
const grace = 2 * time.Second

// judgeLateWork finds work that went on under a lost lease.
func (j *roundJudge) judgeLateWork() {
	for _, w := range j.unfenced {
		if next := j.takenOver(w.job, w.worker, w.at); next != nil {
			j.add(LevelFault, checkLateWrite, w.job, j.kindOf(w.job), w.at, "was written by %s without a fence, %s after %s had taken it over", w.worker.name, seconds(w.at-next.granted), next.worker.name)
		}
	}
	wentOn := func(job string, w *worker, late span, verb string) {
		if took := w.awake(late) - j.answersOwed(job, w, late); took > grace {
			j.add(LevelFault, checkWentOn, fmt.Sprintf("handler %q", j.kindOf(job)), j.kindOf(job), late.to, "%s %s after its lease was lost: %s on %s", verb, seconds(took), job, w.name)
		}
	}
	reporting := make(map[*worker]bool)
	for _, a := range j.attempts {
		reporting[a.worker] = reporting[a.worker] || a.handler.from != 0
		if a.lost != 0 {
			wentOn(a.job, a.worker, span{a.lost, min(j.to, cmp.Or(a.handler.to, a.worker.to, j.to))}, "went on for")
		}
	}
	// Of other workers only the payments show that a handler still runs.
	for _, p := range j.payments {
		if next := j.takenOver(p.job, p.worker, p.at); next != nil && !reporting[p.worker] {
			wentOn(p.job, p.worker, span{next.granted, p.at}, "asked for a payment")
		}
	}
}

// answersOwed is the part of a span in which the payment service kept a handler waiting. It is right to
// finish a payment that has begun.
func (j *roundJudge) answersOwed(job string, w *worker, s span) (owed time.Duration) {
	for _, p := range j.payments {
		if p.spoiled == answerLate && p.job == job && p.worker == w && p.at < s.from {
			owed += span{p.at, p.at + lateBy}.overlap(s)
		}
	}
	return owed
}

func (j *roundJudge) judgeWorkers() {
	for _, w := range j.silent {
		why := ""
		for _, start := range j.workers {
			if start.index == w.index && start.exit != "" && start.asked == 0 {
				why = fmt.Sprintf(": it ends at its start (%s)", start.exit)
			}
		}
		if w.next {
			why = ", in the next version" + why
		}
		j.add(LevelFault, checkHangs, w.name, noKind, j.to, "does not ask for work after the faults%s", why)
	}
	for _, w := range j.workers {
		if w.stubborn {
			j.add(LevelNote, checkExit, w.name, "SIGTERM", w.to, "did not end within 30 s after SIGTERM, and was killed")
		} else if w.exit != "" {
			j.add(LevelNote, checkExit, w.name, w.exit, w.to, "has ended by itself (%s), and was started again", w.exit)
		}
	}
	// A submit may wait for its jobs, so it is to blame only if all of them have ended.
	if errors.Is(j.submitFailure, errSubmitHangs) && j.open() == 0 {
		j.add(LevelFault, checkHangs, "--submit", "--submit", j.to, "hangs under faults: %v", j.submitFailure)
	} else if j.submitFailure != nil {
		j.add(LevelNote, checkExit, "--submit", "--submit", j.to, "has failed under faults: %v", j.submitFailure)
	}
}
