package workflow

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// plainVerdict needs no rehearsal, which would repeat the handler's I/O. It assumes that whatever has followed
// an input has depended on that input, except in another item of a map. Spec 21.4.
func (r *replay) plainVerdict(escaped, failures []journal.Path) *Verdict {
	verdict := new(Verdict)
	handledAll := len(escaped) == 0
	withdrawn := setOf(escaped)
	for _, path := range failures {
		_, delivered := r.turnOf[path]
		withdrawn[path] = withdrawn[path] || handledAll || !delivered || r.isUnhandledDenial(path)
	}
	firstTurn := r.ending.turn
	for _, path := range r.delivered {
		if withdrawn[path] {
			firstTurn = min(firstTurn, r.turnOf[path])
			verdict.Obstacle = cmp.Or(verdict.Obstacle, r.reactionTo(path))
		}
		if verdict.Obstacle != "" {
			break
		}
	}
	if handledAll { // only the operator can tell a fallback from a compensation
		verdict.Obstacle = cmp.Or(verdict.Obstacle, r.attempt().lastUndo())
		if verdict.Obstacle != "" {
			return verdict
		}
	}
	for _, entry := range r.journal.Entries() {
		wasGivenUp := entry.Kind == journal.KindInterrupted && entry.Turn >= firstTurn
		if wasGivenUp || withdrawn[entry.Path] && entry == r.journal.Outcome(entry.Path) {
			verdict.Discard = append(verdict.Discard, entry.Sequence)
		}
	}
	return verdict
}

// isUnhandledDenial reports whether a budget has denied a call, and no other has followed. One raise is meant for all.
func (r *replay) isUnhandledDenial(path journal.Path) bool {
	outcome := r.journal.Outcome(path)
	return outcome.Failure() && outcome.Error.Code == registry.FailureBudgetExhausted && r.reactionTo(path) == ""
}

// reactionTo returns the first call that may have begun, or that has taken a signal, because of an input.
func (r *replay) reactionTo(input journal.Path) journal.Path {
	turn := r.turnOf[input]
	var failed *item
	if c := r.callAt(input); c != nil {
		failed = c.item
	} else if t := r.timeouts[input]; t != nil {
		failed = t.item
	}
	i := slices.IndexFunc(r.made, func(c *Call) bool {
		tookSignal := c.Kind == journal.KindListen && c.Outcome != nil && c.endedTurn > turn
		return (c.madeTurn >= turn || tookSignal) && !failed.isBeside(c.item) && (c.recorded || r.journal.Has(c.Path))
	})
	if i < 0 {
		return ""
	}
	return r.made[i].Path
}

// isBeside reports whether two items are, or are inside, different items of one map.
func (it *item) isBeside(other *item) bool {
	for ; it != nil; it = it.slots.outer {
		for around := other; around != nil; around = around.slots.outer {
			if around.slots == it.slots {
				return around != it
			}
		}
	}
	return false
}
