package fsm

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// queue indexes the unfinished processes and their timers. It is derived from the processes alone.
// The dispatch order is in [lines].
type queue struct {
	// kinds has the processes that have not ended.
	kinds orderedMap[string, *ofKind]
	// exhausted holds the processes that the leader must fail.
	exhausted stringSet
	// stranded holds the owner_bound processes that have started and have no live lease.
	// No worker may start them again, and no rule ends them.
	stranded stringSet
	// awaited has, by the id of a process, the processes that are parked until it ends.
	awaited map[string]stringSet
	// wokenBy counts, by the id of an ended process, the processes that its end has made
	// ready. They may still read its output, so retention keeps it.
	wokenBy map[string]int
	// timers and clockTimers have the processes by the time at which something is due for
	// them: on lease time, and on the clock.
	timers, clockTimers tree[moment]
	// held counts the leases with a holder, live the ones among them that have not run out.
	held, live int
	// heldLocks and liveLocks count those of locks among them.
	heldLocks, liveLocks int
	// holders counts the live leases of each worker, by kind.
	holders tree[holding]
	// hosted has the jobs whose worker can be proved dead, by its host.
	hosted tree[hostedJob]
	// suspects counts the suspects that each worker is running.
	suspects map[holder]int
	// versions counts the jobs that can still be replayed, by kind and handler version.
	versions tree[versionCount]
}

// ofKind are the processes of a kind that have not ended.
type ofKind struct {
	ids stringSet
	// A lock counts as neither running nor failing.
	running, failing, locks int
}

// jobs counts the processes that are not locks.
func (of *ofKind) jobs() int { return of.ids.Len() - of.locks }

func newQueue() queue {
	return queue{
		kinds: newOrderedMap[string, *ofKind](), exhausted: newStringSet(), holders: newHolders(), suspects: make(map[holder]int),
		awaited: make(map[string]stringSet), wokenBy: make(map[string]int), timers: newTimeline(), clockTimers: newTimeline(),
		versions: newVersionCounts(), stranded: newStringSet(), hosted: newTree(hostedJob.before),
	}
}

// queuePlace has the keys of a process in the queue. It is empty for one that has ended.
type queuePlace struct {
	id, kind                              string
	running, failing, exhausted, stranded bool
	lock                                  bool
	// awaits is set while it is parked until another process ends: the id of that process.
	// wokenBy is the id of the process whose end has made it ready.
	awaits, wokenBy string
}

func (p *process) placeInQueue() (x queuePlace) {
	if p == nil || p.ended() {
		return x
	}
	runs := p.runs()
	x = queuePlace{id: p.id, kind: p.common.Identity.Kind, lock: p.lock, exhausted: !p.leased() && p.exhausted()}
	x.running, x.failing = !p.lock && !p.idle(), !p.lock && p.failing()
	x.stranded = p.common.Disposition == registry.OwnerBound && p.firstStarted != nil && !p.leased() && !p.waits() && !x.exhausted
	if runs.Parked != nil {
		x.awaits = runs.Parked.ProcessID
	}
	if p.wokenBy != nil {
		x.wokenBy = *p.wokenBy
	}
	return x
}

// isDue reports whether the process waits only for a worker and for capacity under its keys.
func (p *process) isDue() bool {
	return !p.ended() && !p.waits() && !p.queuedBehind && p.idle() && !p.exhausted() && p.abandonRequest == nil
}

// waits tells that the process is delayed or parked.
func (p *process) waits() bool { return p.ran != nil && (p.ran.NotBeforeMs > 0 || p.ran.Parked != nil) }

func (p *process) ended() bool { return p.terminal != nil }

// leased tells that the process has a lease which has not run out.
func (p *process) leased() bool { return p.lease != nil && !p.lease.Over }

// idle reports whether no worker is running the process: it has no lease, is not externally owned,
// and is not an owner_bound process that has started.
func (p *process) idle() bool {
	disposition := p.common.Disposition
	return !p.leased() && disposition != registry.ExternallyOwned && !(disposition == registry.OwnerBound && p.firstStarted != nil)
}

// move replaces the keys of the old version of a process by the keys of the new one. Either
// may be nil: the process is new, or it is deleted.
func (q *queue) move(old, p *process) {
	beforeTimer, beforeClockTimer := old.due()
	afterTimer, afterClockTimer := p.due()
	move(q.timers, beforeTimer, afterTimer)
	move(q.clockTimers, beforeClockTimer, afterClockTimer)
	q.held += one(p != nil && p.lease != nil) - one(old != nil && old.lease != nil)
	q.live += one(p != nil && p.leased()) - one(old != nil && old.leased())
	q.heldLocks += one(p != nil && p.lock && p.lease != nil) - one(old != nil && old.lock && old.lease != nil)
	q.liveLocks += one(p != nil && p.lock && p.leased()) - one(old != nil && old.lock && old.leased())
	q.moveHolder(old, p)
	move(q.hosted, old.hostedJob(), p.hostedJob())
	q.moveSuspect(old, p)
	q.moveVersion(old, p)
	before, after := old.placeInQueue(), p.placeInQueue()
	if before == after {
		return
	}
	if before.awaits != after.awaits {
		moveInSets(q.awaited, before.awaits, after.awaits, cmp.Or(before.id, after.id))
	}
	if before.wokenBy != after.wokenBy {
		if after.wokenBy != "" {
			q.wokenBy[after.wokenBy]++
		}
		if before.wokenBy != "" {
			q.wokenBy[before.wokenBy]--
			if q.wokenBy[before.wokenBy] == 0 {
				delete(q.wokenBy, before.wokenBy)
			}
		}
	}
	if before.exhausted {
		q.exhausted.Delete(before.id)
	}
	if after.exhausted {
		q.exhausted.Insert(after.id)
	}
	if before.stranded {
		q.stranded.Delete(before.id)
	}
	if after.stranded {
		q.stranded.Insert(after.id)
	}
	kind := after.kind
	if after.id == "" {
		kind = before.kind
	}
	of, ok := q.kinds.Get(kind)
	if !ok {
		of = &ofKind{ids: newStringSet()}
		q.kinds.Set(kind, of)
	}
	if before.id == "" {
		of.ids.Load(after.id)
	} else if after.id == "" {
		of.ids.Delete(before.id)
	}
	of.running += one(after.running) - one(before.running)
	of.failing += one(after.failing) - one(before.failing)
	of.locks += one(after.lock) - one(before.lock)
	if of.ids.Len() == 0 {
		q.kinds.Delete(kind)
	}
}

func one(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

// ClaimNextLease is the command for ClaimNext in spec A25. It leases at most one process per token.
type ClaimNextLease struct {
	Owner       registry.LeaseOwnerIdentity `codec:"1"`
	TTLMs       uint64                      `codec:"2,omitempty"`
	Kinds       []string                    `codec:"3,omitempty"`
	LeaseTokens []string                    `codec:"4,omitempty"`
	Start       bool                        `codec:"5,omitempty,format=2"`
	// StartedFirst is set by a leader whose state is short of memory. It gives precedence to the
	// processes that have run before and to children. Any other process is leased only if none of
	// its kind has a live lease.
	StartedFirst bool `codec:"6,omitempty,format=3"`
	// Prefetch is how many of the last tokens are only for processes that may wait in the worker.
	Prefetch uint64 `codec:"7,omitempty,format=3"`
	// LargeValues means that the claimant can read them. Otherwise it gets no process that has one.
	LargeValues bool `codec:"8,omitempty,format=3"`
	// HandlerVersions, DerivesKeys, IsolateCrashes and Workflows are those of [registry.ClaimNextRequest].
	HandlerVersions []registry.HandlerVersion  `codec:"9,omitempty,format=4"`
	DerivesKeys     bool                       `codec:"10,omitempty,format=4"`
	IsolateCrashes  bool                       `codec:"11,omitempty,format=4"`
	Workflows       []registry.WorkflowHandler `codec:"12,omitempty,format=5"`
	// Language is that of the request too. LeftTo has the plain handlers of the workers with a language
	// to which the leader leaves the jobs that have not begun.
	Language string                    `codec:"13,omitempty,format=8"`
	LeftTo   []registry.HandlerVersion `codec:"14,omitempty,format=8"`
}

func (c *ClaimNextLease) demand() demand {
	return demand{
		kinds: c.Kinds, versions: c.HandlerVersions, workflows: c.Workflows, language: c.Language, leftTo: c.LeftTo,
		startedFirst: c.StartedFirst, largeValues: c.LargeValues, derivesKeys: c.DerivesKeys,
	}
}

func (*ClaimNextLease) Kind() Kind { return KindClaimNextLease }

// Claim is one process leased by [ClaimNextLease].
type Claim struct {
	Lease *registry.ProcessLease `codec:"1,omitempty"`
	// Process provides the record. A cached response has only its generation, Life.
	Process *process `codec:"-"`
	Life    uint64   `codec:"2,omitempty"`
	// Attempt is how many times this generation has been dispatched, including this time.
	Attempt uint64 `codec:"3,omitempty"`
}

// EmptyLog reports whether the process has no events.
func (c *Claim) EmptyLog() bool { return len(c.Process.events) == 0 }

// maxClaimedBytes limits the total size of the records in one claim. A single record may be larger.
const maxClaimedBytes = 1 << 20

// apply leases the first ready processes to one owner, each with a fencing token
// of its own. It stops early if the records are large.
func (c *ClaimNextLease) apply(s *state, command Command) Result {
	var result Result
	asked := c.demand()
	asked.noSuspects = c.IsolateCrashes && s.queue.suspects[workerOf(&c.Owner, command.Caller.name())] > 0
	s.lines.markServed(asked)
	s.changes = slices.Grow(s.changes, 2*min(len(c.LeaseTokens), s.lines.ofKinds(c.Kinds...).ready))
	started := &registry.ProcessStarted{Owner: c.Owner, StartedAtMs: s.ClockMs}
	for bytes := 0; len(result.Claims) < len(c.LeaseTokens); {
		id, ok := s.nextToClaim(asked)
		if !ok {
			break
		}
		old, _ := s.processes.Get(id)
		if uint64(len(c.LeaseTokens)-len(result.Claims)) <= c.Prefetch && (c.StartedFirst || !s.mayPrefetch(old)) {
			break
		}
		var record registry.ProcessRecord
		old.read(&record)
		bytes += recordSize(&record)
		if len(result.Claims) > 0 && bytes > maxClaimedBytes {
			break
		}
		p := *old
		runs := p.runs()
		runs.Attempts++
		runs.Workflow, runs.HandlerVersion = asked.handlerFor(old)
		if runs.Workflow == "" {
			runs.Language = c.Language
		}
		p.setRuns(runs)
		s.grantLease(&p, command, c.Owner, c.LeaseTokens[len(result.Claims)], c.TTLMs)
		p.lease.HasLanguage = runs.Language != ""
		if c.IsolateCrashes {
			p.isolate()
			asked.noSuspects = asked.noSuspects || p.runsAsSuspect()
		}
		if len(result.Claims) == 0 {
			s.Revision++
		}
		s.noteChange(&p, registry.ChangeLease, 0)
		if c.Start && p.startsWithItsClaim() {
			p.firstStarted, p.updatedAtMs, p.revision = started, s.ClockMs, s.Revision
			s.noteChange(&p, registry.ChangeStarted, 0)
		}
		s.put(old, &p)
		s.countStart(&p, !c.StartedFirst)
		result.Claims = append(result.Claims, Claim{Lease: s.show(&p), Process: &p, Life: p.life, Attempt: runs.Attempts})
	}
	s.lines.wakeNext(c.Kinds)
	return result
}

// mayPrefetch reports whether a process can be leased before its worker has a slot for it. The wait
// must use up none of its time or its limits, and it must survive the worker's death.
func (s *state) mayPrefetch(p *process) bool {
	policy := &p.common.Policy
	if p.ran != nil && (p.ran.Attempts > 0 || len(p.ran.PastLeases) > 0) || p.cancellation() != nil || p.common.Disposition != registry.Rerunnable ||
		policy.MaxFailures == 1 || policy.AttemptMs > 0 || policy.TotalMs > 0 || policy.CleanupMs > 0 {
		return false
	}
	return s.lines.limits.Len() == 0 || !slices.ContainsFunc(keysOf(p.common.Identity.Kind, p.limitKeys()), func(key string) bool {
		row, _ := s.lines.inForce(key)
		return row.limitsDispatch()
	})
}

// WouldBeReady reports whether a claim could expect to get a new process right after its
// registration.
func (v View) WouldBeReady(r *registry.ProcessRegistration) bool {
	s := v.state
	if _, exists := s.processes.Get(r.ID); exists || r.NotBefore != (registry.Moment{}) || r.Disposition == registry.ExternallyOwned || r.Debounce != nil {
		return false
	}
	if r.Serial != nil && v.HasSerialQueue(r.Serial.Key) || r.Unique != nil && s.holderOf(mergeName(r.Identity.Kind, r.Unique, nil)) != nil {
		return false
	}
	return s.lines.limits.Len() == 0 || !slices.ContainsFunc(keysOf(r.Identity.Kind, r.LimitKeys), func(name string) bool {
		row, _ := s.lines.inForce(name)
		return row.limitsDispatch() || row.Paused != nil
	})
}

// startsWithItsClaim is false for an owner_bound process, because a claim whose response is lost
// must not use up its only start. It is also false after a cancellation request, so a worker whose
// claim started the process need not check for one.
func (p *process) startsWithItsClaim() bool {
	_, requests := p.ofType(registry.EventCancelRequested, 0)
	// The clock of a workflow begins at its first start, so a dispatch that was returned unstarted must not count.
	newWorkflow := p.workflow() != "" && p.ran.Attempts == 1 && len(p.ran.PastLeases) == 0
	return (p.firstStarted == nil || newWorkflow) && p.common.Disposition == registry.Rerunnable && requests == 0
}

// AnyReady reports whether a process of the given kinds, or of any kind if none is given, is ready.
func (v View) AnyReady(kinds []string) bool {
	_, ok := v.state.nextToClaim(v.demand(kinds))
	return ok
}

// WithLargeValues returns a view whose [View.AnyReady] applies to a [ClaimNextLease] with LargeValues.
func (v View) WithLargeValues() View {
	v.largeValues = true
	return v
}

// WorkCounts counts the unfinished processes, except locks, of up to most of the wanted kinds.
func (v View) WorkCounts(most int, wanted func(kind string) bool) []registry.WorkCount {
	s := v.state
	counts := make([]registry.WorkCount, 0, min(s.queue.kinds.Len(), most))
	s.queue.kinds.Scan(func(kind string, of *ofKind) bool {
		if of.jobs() == 0 || !wanted(kind) {
			return true
		}
		sum := s.lines.ofKinds(kind)
		counts = append(counts, registry.WorkCount{
			Kind: kind, Ready: uint64(sum.ready), Running: uint64(of.running), Waiting: uint64(of.jobs() - of.running - sum.ready), Failing: uint64(of.failing),
			OldestReadyMs: sum.oldestReadyMs, HeldBack: uint64(sum.due - sum.ready), Questions: s.questions.ofKind[kind],
		})
		return len(counts) < most
	})
	return counts
}

// NeedsClockOnly reports whether nothing, such as a lease or session, depends on lease time. The
// leader may then tick less often, because one entry can advance the clock by any amount but lease
// time by at most two seconds.
func (v View) NeedsClockOnly() bool {
	s := v.state
	return s.queue.timers.Len() == 0 && s.lines.dueMs() == never && s.sessions.rows.Len() == 0 && s.locks.deletions.Len() == 0 && s.lockDelayLeftMs() == 0
}

// NeedsTime reports whether the leader must write an entry even if no client does, and in how many
// milliseconds. That is so if a process, lock, limit or session has a timer, a process must be failed,
// canceled or deleted, or sub-queues or waiting steps must be reviewed.
func (v View) NeedsTime() (needed bool, dueMs uint64) {
	s := v.state
	if len(v.Exhausted(1)) > 0 || s.lines.cursor != nil || s.lines.permits.opened.Len() > 0 || s.trees.stopping.Len() > 0 || v.HasOrphans() {
		return true, 0
	}
	if dueMs = s.lines.dueMs(); dueMs != never {
		dueMs -= min(dueMs, s.LeaseTimeMs)
	}
	if next, ok := s.queue.timers.Min(); ok {
		dueMs = min(dueMs, next.ms-min(next.ms, s.LeaseTimeMs))
	}
	if next, ok := s.locks.deletions.Min(); ok {
		dueMs = min(dueMs, next.ms-min(next.ms, s.LeaseTimeMs))
	}
	if leftMs := s.lockDelayLeftMs(); leftMs > 0 {
		dueMs = min(dueMs, leftMs)
	}
	if next, ok := s.queue.clockTimers.Min(); ok {
		dueMs = min(dueMs, next.ms-min(next.ms, s.ClockMs))
	}
	return dueMs != never || s.sessions.rows.Len() > 0, dueMs
}
