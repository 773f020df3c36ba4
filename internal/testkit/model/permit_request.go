package model

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// Standing is the state of a permit. See spec 13.4.
type Standing string

// The states of a permit.
const (
	Waiting Standing = "waiting"
	Held    Standing = "held"
	Dormant Standing = "dormant"
	Running Standing = "running"
)

// lender is a step, or a job if step is nil. See spec 13.2.
type lender struct {
	job  *account
	step *permit
}

// permit is a running step or a waiter.
type permit struct {
	registry.PermitRequest
	job       *account
	estimate  amounts
	isCleanup bool
	standing  Standing
	ticket    uint64
	// lease is the number of the job's lease that has asked last. nested means that steps were running around
	// it then. outer has those that still are, or were at the end of the lease, from the outside in. lenders has
	// its lender under each key that has one.
	lease   int
	nested  bool
	outer   []*permit
	lenders map[string]lender
	// lapses counts the holds that have lapsed, and heldAtMs is when the last hold began.
	lapses   int
	heldAtMs uint64
	// tookTurns marks a waiter that round-robin may have given a later place. It keeps that place when its keys
	// or their limits change.
	tookTurns bool
	// wasHeld marks a granted run that did not have to queue.
	wasHeld bool
	// uses are its estimates in the windows of unit rates.
	uses []*use
}

func (p *permit) String() string {
	return fmt.Sprintf("step %s of %s (run %d, keys %v, estimate %v)", p.Path, p.job.id, p.Run, p.LimitKeys, p.Estimate)
}

func (p *permit) has(key string) bool { return slices.Contains(p.LimitKeys, key) }

func (p *permit) hasEstimate() bool { return len(p.estimate) > 0 }

// isCurrent reports whether the job's live lease has asked for the permit.
func (p *permit) isCurrent() bool { return p.job.leased && p.lease == p.job.leases }

func (p *permit) isAround(inner *permit) bool {
	return p.job == inner.job && strings.HasPrefix(inner.Path, p.Path+"/")
}

// around returns the running steps around a step, from the outside in.
func (l *Ledger) around(p *permit) []*permit {
	outer := l.permits(func(run *permit) bool { return run.standing == Running && run.isAround(p) })
	slices.SortStableFunc(outer, func(a, b *permit) int { return cmp.Compare(a.Path, b.Path) })
	return outer
}

// findLenders fills in the steps around a step, and its lenders.
func (l *Ledger) findLenders(p *permit) {
	p.outer = l.around(p)
	p.nested = len(p.outer) > 0
	p.lenders = map[string]lender{}
	for _, key := range p.LimitKeys {
		if slices.Contains(p.job.leaseKeys, key) {
			p.lenders[key] = lender{job: p.job}
		}
		for _, outer := range p.outer {
			if outer.has(key) {
				p.lenders[key] = lender{p.job, outer}
			}
		}
	}
}

// detachInnerSteps gives the steps that outlive their lender the next one around them. Their budgets no
// longer count its estimate.
func (l *Ledger) detachInnerSteps(ended *permit) {
	for _, p := range l.permits(ended.isAround) {
		if p.isCurrent() && slices.ContainsFunc(p.outer, (*permit).hasEstimate) {
			p.outer = l.around(p)
		}
		for key, from := range p.lenders {
			if next, ok := ended.lenders[key]; from.step == ended && ok {
				p.lenders[key] = next
			} else if from.step == ended {
				delete(p.lenders, key)
			}
		}
	}
}

// mayBorrow reports whether the step has a lender under a key, or had one before its job was suspended.
func (p *permit) mayBorrow(key string) bool {
	_, ok := p.lenders[key]
	return ok
}

// Request checks the status that a request under a job's live lease was given, and applies it.
// See spec 13.1.
func (l *Ledger) Request(id string, r registry.PermitRequest, got registry.PermitStatus) error {
	job := l.jobs[id]
	p := &permit{
		PermitRequest: r, job: job, estimate: amountsOf(r.Estimate), isCleanup: job.canceled && (r.Cleanup || job.claimedAtMs >= job.canceledAtMs) || job.belongsToCleanup(),
		standing: Waiting, lease: job.leases,
	}
	l.findLenders(p)
	earlier := job.waiters[r.Path]
	got.Message, got.InPlaceMs = "", 0
	if job.running[r.Run] != nil {
		return wantStatus(p, got, registry.PermitStatus{Granted: true})
	}
	isRepeat := earlier != nil && earlier.isCurrent() && earlier.Run == r.Run
	if !isRepeat && (r.Run <= job.lastSettled || earlier != nil && earlier.isCurrent() && earlier.Run > r.Run) {
		return wantStatus(p, got, registry.PermitStatus{Stale: true})
	}
	// Cleanup never waits for a budget, so a cancellation since the first request has the repeat decided anew.
	if isRepeat && earlier.standing == Waiting && (earlier.isCleanup || !r.Cleanup || !job.canceled) {
		return wantStatus(p, got, registry.PermitStatus{})
	}
	if job.startedOnce[r.Path] {
		return wantStatus(p, got, registry.PermitStatus{Code: registry.FailureOutcomeUnknown})
	}
	earlier = cmp.Or(earlier, job.inheritedHold(r))
	if earlier != nil {
		delete(job.waiters, earlier.Path)
	}
	// A step that exhausts an overdrawn budget waits for the cancellation of its job.
	waitsInstead := job.hasOverdrawnTop((*account).isCanceled) || got.Code == "" && job.hasOverdrawnTop((*account).mayAwaitCancel)
	if code := l.denial(p); code != "" && (code != registry.FailureBudgetExhausted || !waitsInstead) {
		return wantStatus(p, got, registry.PermitStatus{Code: code})
	}
	l.tickets++
	p.ticket = l.tickets
	if earlier != nil {
		p.ticket, p.lapses, p.tookTurns = earlier.ticket, earlier.lapses, earlier.tookTurns
	}
	wasHeld := earlier != nil && earlier.holdsFor(r)
	if got.Granted {
		return l.grant(p, wasHeld || l.surroundsHold(p))
	}
	job.waiters[r.Path] = p
	if wasHeld && len(earlier.lenders) == 0 && l.lack(p, l.holds(p), nil, upper) == "" {
		return fmt.Errorf("%v was held and has room, but was not granted", p)
	}
	return wantStatus(p, got, registry.PermitStatus{})
}

// surroundsHold reports whether a replay enters a step to reach a hold inside it. Such a step does not queue.
func (l *Ledger) surroundsHold(p *permit) bool {
	return slices.ContainsFunc(l.holds(p), func(inner *permit) bool { return p.isAround(inner) && !inner.isCurrent() })
}

func (p *permit) holdsFor(r registry.PermitRequest) bool {
	return p.standing == Held && slices.Equal(p.LimitKeys, r.LimitKeys) && slices.Equal(p.Estimate, r.Estimate)
}

// inheritedHold returns a hold of an earlier lease that serves a new path, or nil. See spec 13.4.
func (job *account) inheritedHold(r registry.PermitRequest) *permit {
	for _, path := range slices.Sorted(maps.Keys(job.waiters)) {
		if w := job.waiters[path]; !w.isCurrent() && !w.nested && w.standing == Held && slices.Equal(w.LimitKeys, r.LimitKeys) {
			return w
		}
	}
	return nil
}

func wantStatus(p *permit, got, want registry.PermitStatus) error {
	if got != want {
		return fmt.Errorf("%v has the status %+v, want %+v", p, got, want)
	}
	return nil
}

// denial returns the code with which a step is denied, or "".
func (l *Ledger) denial(p *permit) string {
	for _, key := range p.LimitKeys {
		if slices.ContainsFunc(l.rates(key), func(rate registry.UnitRate) bool { return p.estimate[rate.Unit] > rate.Amount }) {
			return registry.FailureEstimateTooLarge
		}
	}
	if l.exhausts(p) {
		return registry.FailureBudgetExhausted
	}
	return ""
}

// grant checks that a step has room and overtakes no other, and starts it.
func (l *Ledger) grant(p *permit, wasHeld bool) error {
	p.wasHeld = wasHeld
	var holds []*permit
	if !wasHeld {
		holds = l.holds(p)
		if older := l.overtaken(p); older != nil {
			return fmt.Errorf("%v was granted before the older %v", p, older)
		}
	}
	if lack := l.lack(p, holds, nil, lower); lack != "" {
		return fmt.Errorf("%v was granted, but %s", p, lack)
	}
	p.standing, p.job.running[p.Run] = Running, p
	if p.Once {
		p.job.startedOnce[p.Path] = true
	}
	for _, key := range p.LimitKeys {
		l.countStart(key)
		for unit, value := range p.estimate {
			p.uses = append(p.uses, l.count(key, unit, value))
		}
	}
	return nil
}

// lack names what a step lacks if room is set aside for some waiters, and for a job under each reserved
// key. It returns "" if there is room.
func (l *Ledger) lack(p *permit, waiters []*permit, reserved []string, b bound) string {
	for _, key := range p.LimitKeys {
		var jobs uint64
		if slices.Contains(reserved, key) {
			jobs = 1
		}
		if lack := l.lackUnder(key, p, waiters, jobs, b); lack != "" {
			return lack
		}
	}
	if p.cannotWaitForOthers() {
		waiters = slices.DeleteFunc(slices.Clone(waiters), func(w *permit) bool { return w.standing == Waiting })
	}
	others := append(l.permits(func(other *permit) bool { return other.standing == Running }), waiters...)
	if b == upper {
		others = append(others, resumedSteps(append(slices.Clone(waiters), p))...)
	}
	for _, budget := range p.job.budgets {
		if budget.lacksRoom(p, others) {
			return fmt.Sprintf("the budget of %s has spent %v of %v, and the rest is reserved or too small", budget.owner.id, budget.spent, budget.total)
		}
	}
	return ""
}

// resumedSteps returns the outer steps that have ended with a suspension, once for each waiter inside.
// A hold reserves their estimates too.
func resumedSteps(waiters []*permit) (steps []*permit) {
	for _, w := range waiters {
		if !w.isCurrent() {
			steps = append(steps, w.outer...)
		}
	}
	return steps
}
