package work

import "github.com/holdfast-registry/holdfast/internal/core/journal"

// signalWaits tracks which signals a run of the handler or of a step's function has got. A Join takes
// its signals as they come, so one that loses a Select has some that no code has seen. Spec 15.4.
type signalWaits struct {
	// gotOwn has the waits that the function has created, and whether it has got their signals.
	gotOwn map[journal.Path]bool
	// gotOuter has the other waits whose signals it has got.
	gotOuter []journal.Path
}

func (w *signalWaits) created(wait journal.Path) {
	if w.gotOwn == nil {
		w.gotOwn = make(map[journal.Path]bool)
	}
	w.gotOwn[wait] = false
}

// deliver notes that the calling function gets the signals of some waits.
func (c *call) deliver(waits ...journal.Path) {
	if c.step.returned || c.finishing {
		return // only a goroutine that it has left behind does
	}
	w := &c.step.signals
	for _, wait := range waits {
		if _, own := w.gotOwn[wait]; own {
			w.gotOwn[wait] = true
		} else {
			w.gotOuter = append(w.gotOuter, wait)
		}
	}
}

// report is for a function that has returned.
func (w *signalWaits) report(j *journal.Journal) journal.Deliveries {
	var missed []journal.Path
	for wait, got := range w.gotOwn {
		if !got {
			missed = append(missed, wait)
		}
	}
	return journal.Deliveries{Undelivered: j.TakenBy(missed), Delivered: j.TakenBy(w.gotOuter)}
}

// recordUndelivered tells the leader which signals to pass on although the waits of the handler, which
// has succeeded, have taken them.
func (r *plainRun) recordUndelivered() (leftovers, error) {
	j := &r.Journal
	j.Lock()
	defer j.Unlock()
	p := r.pass
	left := leftovers{steps: p.dropped}
	if p.replay == nil {
		return left, nil
	}
	// A goroutine that the handler has left behind may be storing its receipt.
	for wait := range p.root.signals.gotOwn {
		p.waitUntil(func() bool { return !p.resolving[wait] })
	}
	left.signals = p.root.signals.report(p.replay.Journal).Undelivered
	if left.signals == nil || p.nextInput == nil && !p.replay.HasSubmitted(left.signals) {
		return left, nil // a warning is all that can become of them
	}
	return left, r.record(r.Lease.Context(), journal.UndeliveredNote(left.signals, r.Granted.FencingToken))
}
