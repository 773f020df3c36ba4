package model

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// Ledger is the model of permits, budgets and usage, written from docs/spec/permits.md.
//
// Unlike [State], it does not predict whose turn it is, which would only copy the queues of the
// implementation. It is told what has happened to jobs and leases, follows the implementation's grants
// and holds, and returns an error for each that the rules forbid. It computes charges and slots exactly.
type Ledger struct {
	// limits has only the limits, the operators' pauses and the lease time.
	limits  *State
	jobs    map[string]*account
	meters  map[string]*meter
	tickets uint64
	// lapsed means that a hold or a job's reservation may have lapsed. The ledger does not see the claims
	// that find no job.
	lapsed bool
}

// account is what the ledger knows about a job.
type account struct {
	id string
	// parent is nil for the root of a tree.
	parent *account
	// budgets has the nearest first.
	budgets                    []*budget
	atMostOnce, isCleanupChild bool
	// claimedAtMs is when the last lease began. Like canceledAtMs, it is on the cluster clock.
	canceled, deleted         bool
	claimedAtMs, canceledAtMs uint64
	own, tree                 amounts
	// hasEnded is like finished, but outlasts a continue.
	finished, hasEnded bool
	// overBudget means that a charge to an overdrawn budget has asked for the cancellation of this generation.
	overBudget bool

	// leases counts the job's leases. leaseKeys are those of the last one.
	leases    int
	leased    bool
	leaseKeys []string
	// running has the granted runs of the live lease by number, and cutOff those of an expired one.
	running, cutOff map[uint64]*permit
	lastSettled     uint64
	waiters         map[string]*permit
	// startedOnce has the paths at which an at-most-once run was granted.
	startedOnce map[string]bool
}

// NewLedger returns a ledger without jobs or limits.
func NewLedger() *Ledger {
	return &Ledger{limits: New(), jobs: map[string]*account{}, meters: map[string]*meter{}}
}

func (l *Ledger) nowMs() uint64 { return l.limits.LeaseTimeMs }

// SetLeaseTime advances the time, and lets holds lapse.
func (l *Ledger) SetLeaseTime(ms uint64) {
	l.limits.LeaseTimeMs = ms
	for _, w := range l.holds(nil) {
		if w.holdEndMs() <= ms {
			w.standing = Dormant
			w.lapses++
			l.lapsed = true
		}
	}
}

// Register adds a job, whose parent must be known. See spec 13.3.
func (l *Ledger) Register(r registry.ProcessRegistration) {
	job := &account{
		id: r.ID, atMostOnce: r.Disposition == registry.OwnerBound, own: amounts{}, tree: amounts{},
		running: map[uint64]*permit{}, waiters: map[string]*permit{}, startedOnce: map[string]bool{},
	}
	if r.Budget != nil && len(r.Budget.Amounts) > 0 {
		job.budgets = []*budget{{owner: job, total: amountsOf(r.Budget.Amounts), spent: amounts{}, excused: amounts{}, wait: r.Budget.Wait}}
	}
	if link := r.Parent; link != nil {
		parent := l.jobs[r.Provenance.CausedBy.ProcessID]
		job.budgets = append(job.budgets, parent.budgets...)
		job.isCleanupChild = link.Cleanup || link.Compensating
		if !link.Detached {
			job.parent = parent
		}
	}
	l.jobs[r.ID] = job
}

// belongsToCleanup reports whether a job, or an attached ancestor that still exists, is a cleanup child.
func (job *account) belongsToCleanup() bool {
	return job != nil && !job.deleted && (job.isCleanupChild || job.parent.belongsToCleanup())
}

// Lease records a lease with its limit keys, once the previous one has ended. If ClaimNext has granted it,
// it is dispatched: it must fit the keys, and takes a start under each.
func (l *Ledger) Lease(id string, keys []string, claimedAtMs uint64, dispatched bool) error {
	job := l.jobs[id]
	var err error
	if dispatched {
		err = l.checkDispatch(job, keys)
		for _, key := range keys {
			l.countStart(key)
		}
	}
	for _, key := range keys {
		l.meter(key)
	}
	job.leases++
	job.claimedAtMs = claimedAtMs
	job.leased, job.leaseKeys, job.cutOff, job.lastSettled = true, keys, nil, 0
	return err
}

// LeaseEnd is how a lease has ended.
type LeaseEnd uint8

// The ways in which a lease ends.
const (
	// LeaseExpired still lets the holder append entries.
	LeaseExpired LeaseEnd = iota
	// LeaseSuspended is a Park with permits.
	LeaseSuspended
	// LeaseReleased is any other end.
	LeaseReleased
)

// EndLease charges the runs that were not settled their estimates. See spec 13.4 and 13.5.
func (l *Ledger) EndLease(id string, how LeaseEnd) {
	job := l.jobs[id]
	job.cutOff = nil
	if !job.leased {
		return
	}
	for _, run := range job.running {
		job.charge(run.estimate, run.estimate, run.isCleanup)
	}
	if how == LeaseExpired {
		job.cutOff = job.running
	}
	job.leased, job.running = false, map[uint64]*permit{}
	maps.DeleteFunc(job.waiters, func(_ string, w *permit) bool { return w.lease != job.leases && !w.nested })
	for _, w := range job.waiters {
		if how != LeaseSuspended || w.lease != job.leases {
			w.standing = Dormant
		}
	}
}

// Cancel records that a job has been asked to stop.
func (l *Ledger) Cancel(id string, atMs uint64) {
	l.jobs[id].canceled, l.jobs[id].canceledAtMs = true, atMs
}

// Finish drops the waiters of a job. Its running steps last as long as its lease.
func (l *Ledger) Finish(id string) {
	job := l.jobs[id]
	job.finished, job.hasEnded = true, true
	clear(job.waiters)
}

// Continue begins the next generation, which keeps the usage and the budgets.
func (l *Ledger) Continue(id string, includeOnce bool) {
	l.EndLease(id, LeaseReleased)
	job := l.jobs[id]
	job.canceled, job.finished, job.overBudget = false, false, false
	if includeOnce {
		clear(job.startedOnce)
	}
}

// Delete removes a job. A lease that is still live keeps its slots, and those of its steps, until leaseEndMs.
func (l *Ledger) Delete(id string, leaseEndMs uint64) {
	job := l.jobs[id]
	slots := map[string]uint64{}
	for key := range l.meters {
		slots[key] = l.slots(key)
	}
	l.EndLease(id, LeaseReleased)
	for key, m := range l.meters {
		for range slots[key] - l.slots(key) {
			m.prunedUntilMs = append(m.prunedUntilMs, leaseEndMs)
		}
	}
	job.deleted = true
	delete(l.jobs, id)
}

// Settlement is what a stored entry says about the run of a step. See spec 13.5.
type Settlement struct {
	// Run is 0 for a step that has no permit.
	Run    uint64
	Path   string
	Usage  []registry.Amount
	Unused bool
	// Outcome marks a result or a final failure, after which the journal guards an at-most-once step.
	Outcome bool
	// PauseMs is 0 if the entry asks for no pause.
	PauseKey string
	PauseMs  uint64
}

// Settle applies an entry that was stored, and was no repeat.
func (l *Ledger) Settle(id string, s Settlement) {
	job, usage := l.jobs[id], amountsOf(s.Usage)
	job.lastSettled = max(job.lastSettled, s.Run)
	if w := job.waiters[s.Path]; w != nil && w.Run == s.Run && w.lease == job.leases {
		delete(job.waiters, s.Path)
	}
	run, late := job.running[s.Run], job.cutOff[s.Run]
	delete(job.running, s.Run)
	delete(job.cutOff, s.Run)
	if started := cmp.Or(run, late); started != nil && started.Once && (s.Unused || s.Outcome) {
		delete(job.startedOnce, s.Path)
	}
	switch {
	case run != nil:
		l.detachInnerSteps(run)
		charge := amounts{}
		if !s.Unused {
			maps.Copy(charge, run.estimate)
			maps.Copy(charge, usage)
		}
		job.settle(charge, run.estimate, run.isCleanup)
		l.correctUnits(run, charge, true)
		l.pauseByStep(run, s)
	case late != nil:
		job.settle(usage.above(late.estimate), nil, late.isCleanup)
		l.correctUnits(late, usage, false)
		l.pauseByStep(late, s)
	default:
		job.settle(usage, nil, false)
	}
}

// CheckRecord compares the usage, the budgets and the cancellation that a job's record shows.
func (l *Ledger) CheckRecord(record registry.ProcessRecord) error {
	job, shown := l.jobs[record.ID], cmp.Or(record.Runs.Usage, new(registry.Usage))
	if !slices.Equal(amountsOf(shown.Own).list(), job.own.list()) || !slices.Equal(amountsOf(shown.Tree).list(), job.tree.list()) {
		return fmt.Errorf("%s shows the usage %+v, want %v and in its tree %v", job.id, *shown, job.own, job.tree)
	}
	return cmp.Or(l.checkBudgets(job.id, record.Budgets), job.checkOverdraft(record.Runs.Cancellation))
}

// permits returns the running steps and the waiters of all jobs that satisfy wanted, oldest first.
func (l *Ledger) permits(wanted func(*permit) bool) (found []*permit) {
	for _, job := range l.jobs {
		for _, p := range job.running {
			if wanted(p) {
				found = append(found, p)
			}
		}
		for _, p := range job.waiters {
			if wanted(p) {
				found = append(found, p)
			}
		}
	}
	slices.SortFunc(found, func(a, b *permit) int { return cmp.Compare(a.ticket, b.ticket) })
	return found
}
