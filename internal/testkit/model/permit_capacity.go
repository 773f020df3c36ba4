package model

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// bound selects one of two answers where the rules leave room, as the buckets of a window do. A grant
// must fit the lower bound of what is used, and a step that fits the upper bound must not wait.
type bound bool

const (
	lower bound = false
	upper bound = true
)

// startUnit stands for starts among the units. No unit has this name.
const startUnit = ""

// meter has what a key has been used for.
type meter struct {
	uses []*use
	// longestMs is the longest window that any use was counted in.
	longestMs     uint64
	prunedUntilMs []uint64
	// pausedUntilMs is the end of a step's pause, in lease time.
	pausedUntilMs uint64
}

// use is a start or an amount that counts against a rate.
type use struct {
	unit        string
	value, atMs uint64
	// perMs is the window in which it surely counts, or 0 once that has changed.
	perMs uint64
}

func (l *Ledger) meter(key string) *meter {
	if l.meters[key] == nil {
		l.meters[key] = new(meter)
	}
	return l.meters[key]
}

func (l *Ledger) limit(key string) registry.Limit {
	r, _ := l.limits.inForce(key)
	return *cmp.Or(r.Limit, new(registry.Limit))
}

// rates returns the unit rates of a key, and its rate of starts as one more.
func (l *Ledger) rates(key string) (rates []registry.UnitRate) {
	limit := l.limit(key)
	if limit.Starts > 0 {
		rates = append(rates, registry.UnitRate{Unit: startUnit, Amount: limit.Starts, PerMs: limit.PerMs})
	}
	if limit.UnitRates != nil {
		rates = append(rates, limit.UnitRates.Rates...)
	}
	return rates
}

// windowMs returns 0 if the key has no rate for the unit.
func (l *Ledger) windowMs(key, unit string) uint64 {
	for _, rate := range l.rates(key) {
		if rate.Unit == unit {
			return rate.PerMs
		}
	}
	return 0
}

// ChangeLimit applies a [SetLimit] or a [PauseLimit].
func (l *Ledger) ChangeLimit(op Op) {
	l.limits.Do(op)
	if pause, ok := op.(PauseLimit); ok && !pause.Target.Each {
		l.meter(pause.Target.Key).pausedUntilMs = 0
	}
	for key, m := range l.meters {
		for _, u := range m.uses {
			windowMs := l.windowMs(key, u.unit)
			m.longestMs = max(m.longestMs, windowMs)
			if windowMs != u.perMs {
				u.perMs = 0
			}
		}
	}
}

func (l *Ledger) pauseByStep(run *permit, s Settlement) {
	inForce, _ := l.limits.inForce(s.PauseKey)
	if s.PauseMs > 0 && slices.Contains(run.LimitKeys, s.PauseKey) && inForce.Paused == nil {
		m := l.meter(s.PauseKey)
		m.pausedUntilMs = max(m.pausedUntilMs, l.nowMs()+min(s.PauseMs, registry.MaxStepPauseMs))
	}
}

func (l *Ledger) paused(key string) bool {
	r, _ := l.limits.inForce(key)
	return r.Paused != nil || l.meter(key).pausedUntilMs > l.nowMs()
}

func (l *Ledger) count(key, unit string, value uint64) *use {
	m, u := l.meter(key), &use{unit: unit, value: value, atMs: l.nowMs(), perMs: l.windowMs(key, unit)}
	if u.perMs > 0 {
		m.longestMs = max(m.longestMs, u.perMs)
		m.uses = slices.DeleteFunc(m.uses, func(old *use) bool { return !l.mayCount(m, old) })
		m.uses = append(m.uses, u)
	}
	return u
}

func (l *Ledger) countStart(key string) { l.count(key, startUnit, 1) }

// mayCount allows for the uses in a 64th of a window to count from the last of them.
func (l *Ledger) mayCount(m *meter, u *use) bool {
	return u.atMs+m.longestMs+(m.longestMs+63)/64 > l.nowMs()
}

// correctUnits counts a run's usage above its estimate from now on. If refunds is set, the key gets back
// what the run has not used.
func (l *Ledger) correctUnits(run *permit, used amounts, refunds bool) {
	for _, key := range run.LimitKeys {
		for unit, excess := range used.above(run.estimate) {
			l.count(key, unit, excess)
		}
	}
	for _, u := range run.uses {
		if refunds {
			u.value = min(u.value, used[u.unit])
		}
	}
}

// used returns what is in the window of a rate.
func (l *Ledger) used(key, unit string, b bound) (sum uint64) {
	m := l.meter(key)
	for _, u := range m.uses {
		if u.unit == unit && (u.atMs+u.perMs > l.nowMs() || b == upper && l.mayCount(m, u)) {
			sum += u.value
		}
	}
	return sum
}

// slots returns how many slots of a key are taken if the further steps run too. One step of each lender
// needs none. See spec 13.2.
func (l *Ledger) slots(key string, further ...*permit) (slots uint64) {
	lent := map[lender]bool{}
	for _, step := range append(l.permits(func(p *permit) bool { return p.standing == Running && p.has(key) }), further...) {
		if from, ok := step.lenders[key]; ok && !lent[from] {
			lent[from] = true
		} else {
			slots++
		}
	}
	for _, job := range l.jobs {
		if job.leased && slices.Contains(job.leaseKeys, key) {
			slots++
		}
	}
	for _, endMs := range l.meter(key).prunedUntilMs {
		if endMs > l.nowMs() {
			slots++
		}
	}
	return slots
}

func (l *Ledger) stopped(key string) bool {
	slots := l.limit(key).Running
	return l.paused(key) || slots != nil && *slots == 0
}

// lackUnder names what a key lacks for a step, if it also sets room aside for some waiters and for a
// number of jobs. It returns "" if there is room.
func (l *Ledger) lackUnder(key string, p *permit, waiters []*permit, jobs uint64, b bound) string {
	limit, aside := l.limit(key), amounts{startUnit: jobs}
	for _, w := range waiters {
		if !w.has(key) {
			continue
		}
		aside.add(w.estimate)
		if b == upper || !w.mayBorrow(key) {
			aside[startUnit]++
		}
	}
	if l.stopped(key) {
		return key + " is stopped"
	}
	slots := l.slots(key, p)
	borrows := slots == l.slots(key)
	if b == upper && borrows {
		// Another waiter of the job may get the lender's slot, and one of an earlier lease has no lender yet.
		borrows = p.isCurrent() && !slices.ContainsFunc(waiters, func(w *permit) bool { return w.job == p.job && w.has(key) })
	}
	if limit.Running != nil && !borrows && l.slots(key)+aside[startUnit]+1 > *limit.Running {
		return key + " has no slot"
	}
	for _, rate := range l.rates(key) {
		if p.wasHeld && p.estimate[rate.Unit] == 0 {
			continue
		}
		if used := l.used(key, rate.Unit, b); used+aside[rate.Unit]+max(1, p.estimate[rate.Unit]) > rate.Amount {
			return fmt.Sprintf("%s has used %d and set aside %d of %+v", key, used, aside[rate.Unit], rate)
		}
	}
	return ""
}

// checkDispatch checks that a job takes nothing that is used, or held for a step.
func (l *Ledger) checkDispatch(job *account, keys []string) error {
	for _, key := range keys {
		limit := l.limit(key)
		held := uint64(len(l.permits(func(p *permit) bool { return p.standing == Held && p.has(key) && !p.mayBorrow(key) && p.job != job })))
		if l.paused(key) || limit.Running != nil && l.slots(key)+held >= *limit.Running || limit.Starts > 0 && l.used(key, startUnit, lower)+held >= limit.Starts {
			return fmt.Errorf("%s was dispatched, but %s has %d slots, %d starts and %d holds, paused %v", job.id, key, l.slots(key), l.used(key, startUnit, lower), held, l.paused(key))
		}
	}
	return nil
}

// CheckKey compares what is shown about a key.
func (l *Ledger) CheckKey(shown registry.LimitRecord) error {
	key, steps := shown.Key, *cmp.Or(shown.Steps, new(registry.LimitSteps))
	running := len(l.permits(func(p *permit) bool { return p.standing == Running && p.has(key) }))
	// What is held counts as used.
	held := uint64(len(l.permits(func(p *permit) bool { return p.standing == Held && p.has(key) })))
	if shown.Running < l.slots(key) || shown.Running > l.slots(key)+held || steps.Running != uint64(running) {
		return fmt.Errorf("%s shows %d slots and %d running steps, want %d and %d", key, shown.Running, steps.Running, l.slots(key), running)
	}
	used := amountsOf(steps.Used)
	used[startUnit] = shown.Starts
	for _, rate := range l.rates(key) {
		if least, most := l.used(key, rate.Unit, lower), l.used(key, rate.Unit, upper); used[rate.Unit] < least || used[rate.Unit] > most {
			return fmt.Errorf("%s shows %d in the window of %+v, want %d to %d", key, used[rate.Unit], rate, least, most)
		}
	}
	return nil
}
