package chaos

import (
	"cmp"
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
	for _, w := range j.workers {
		switch {
		case w.silent:
			j.add(LevelFault, checkHangs, w.name, noKind, j.to, "has not asked for work in the last %s, although all faults are over", seconds(j.to-max(w.from, w.asked)))
		case w.stubborn:
			j.add(LevelNote, checkExit, w.name, "SIGTERM", w.to, "did not end within 30 s after SIGTERM, and was killed")
		case w.exit != "" && w.next && w.asked == 0 && j.neverStarts():
			j.add(LevelFault, checkHangs, w.name, "--next", w.to, "does not start in the next version (%s)", w.exit)
		case w.exit != "":
			j.add(LevelNote, checkExit, w.name, w.exit, w.to, "has ended by itself (%s), and was started again", w.exit)
		}
	}
}

// neverStarts tells that no worker of the next version has asked for work or got any, although the
// cluster was there.
func (j *roundJudge) neverStarts() bool {
	endedAfterFaults := false
	for _, w := range j.workers {
		if w.next && (w.asked != 0 || w.hostID != "") {
			return false
		}
		endedAfterFaults = endedAfterFaults || w.next && w.exit != "" && w.from > j.healed()
	}
	return endedAfterFaults
}
