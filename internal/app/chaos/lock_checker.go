package chaos

import (
	"cmp"
	"maps"
	"slices"
)

// lockKind groups the findings about locks, whose names may come from data.
const lockKind = "lock"

func (j *roundChecker) checkLocks(baseline *lockHistory) {
	for _, name := range slices.Sorted(maps.Keys(j.locks.tokenless)) {
		w := j.locks.tokenless[name]
		j.add(LevelFault, checkNoToken, name, lockKind, w.at, "was written by %s without a fencing token, so the store cannot reject a stale write", w.worker.name)
	}
	for _, l := range j.locks.holds {
		// The command of `lease hold` can outlive a killed worker, which no longer could stop it.
		late := span{l.noticeable(), min(l.wrote, cmp.Or(l.worker.to, l.wrote))}
		if took := l.worker.awake(late); late.from != 0 && took > max(l.ttl, grace) {
			j.add(LevelFault, checkWentOn, l.name, lockKind, late.to, "was still written by %s %s after it could have noticed the loss of the lock", l.worker.name, seconds(took))
		}
	}
	if j.locks.excused {
		j.addUnknown(checkFewerLocks, roundName(j.number), noKind, "did not recover, but a baseline of the same length also lost locks or fell silent: either the program finishes its work, or this machine is too busy for its TTL")
	}
	const fewer = "after the faults, but at least %d throughout the baseline: a worker that loses a lock must wait for it again"
	if j.locks.held < baseline.held {
		j.add(LevelFault, checkFewerLocks, "locks", noKind, j.to, "at most %d held "+fewer, j.locks.held, baseline.held)
	} else if j.locks.lasting < baseline.lasting {
		j.add(LevelFault, checkFewerLocks, "locks", noKind, j.to, "at most %d held for %v or longer "+fewer, j.locks.lasting, lastingAge, baseline.lasting)
	}
}

// lockNotes says what fencing has done, and which checks have no evidence.
func lockNotes(rounds []*history) (found []Finding) {
	var superseded, writes, rejected, unknown int
	for _, h := range rounds {
		superseded += countFunc(h.locks.holds, (*hold).superseded)
		writes += h.locks.writes
		rejected += len(h.locks.rejected)
		unknown += h.locks.unknown
	}
	if rejected > 0 {
		found = append(found, note(checkWentOn, "stale writes", "rejected by fencing: %d", rejected))
	}
	if superseded == 0 {
		found = append(found, unknownNote(checkWentOn, "fencing", "no holder was superseded while it was running, so this run has not tested fencing"))
	}
	if writes == 0 {
		found = append(found,
			unknownNote(checkNoToken, "fencing tokens", "no worker wrote to $HOLDFAST_EFFECTS"),
			unknownNote(checkWentOn, "lost locks", "only writes to $HOLDFAST_EFFECTS show that work continues; use --check for a store of your own"))
	}
	if unknown > 0 {
		found = append(found, unknownNote(checkWentOn, "writes", "%d had a token that was not granted for their lock; send the exact name of the lock or slot", unknown))
	}
	if rounds[0].locks.held == 0 {
		found = append(found, unknownNote(checkFewerLocks, "locks", "at times no lock was held in the baseline"))
	}
	if !rounds[0].locks.regular {
		found = append(found, unknownNote(checkHangs, "hanging workers", "not every worker kept making calls about locks in the baseline"))
	}
	return found
}
