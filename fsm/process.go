package fsm

import (
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// RegisterProcess is the command for spec 5.2. Registration has only the declared event types,
// whereas Hash also covers the core types.
type RegisterProcess struct {
	Registration registry.ProcessRegistration `codec:"1"`
	Hash         [32]byte                     `codec:"2"`
	// IfDeadlock finishes a child at once whose serial key would close a cycle. Without it, such a
	// child is rejected.
	IfDeadlock *Ending `codec:"3,omitempty,format=4"`
	// Temporary creates a lock that is deleted when it is free. See temporary_lock.go.
	Temporary bool `codec:"4,omitempty,format=7"`
	// Lock means that AcquireLock creates the process.
	Lock bool `codec:"5,omitempty,format=8"`
}

func (*RegisterProcess) Kind() Kind { return KindRegisterProcess }

// Record returns the new record, without the values that apply sets.
func (c *RegisterProcess) Record() registry.ProcessRecord {
	record := registry.ProcessRecord{
		ProcessRegistration: c.Registration,
		RegistrationHash:    hexOf(c.Hash),
		Status:              registry.ProcessStatus{State: registry.StateRunning},
	}
	record.EventTypes = rules.CompleteEventTypes(record.EventTypes)
	return record
}

func (c *RegisterProcess) apply(s *state, command Command) Result {
	if result, found := c.applyToExisting(s); found {
		if p := result.Process; p != nil && p.id != c.Registration.ID {
			s.rely(p, &c.Registration, command)
		}
		return result
	}
	c, refusal := c.prepareCopy(s, command)
	if refusal != nil {
		return Result{Refusal: refusal}
	}
	if refusal := s.checkCopy(&c.Registration); refusal != nil {
		return Result{Refusal: refusal}
	}
	if refusal := s.checkShares(&c.Registration, command); refusal != nil && !s.createsLock(c) {
		return Result{Refusal: refusal}
	}
	result := c.create(s)
	if result.Refusal == nil {
		result.Process = s.passSignalsToCopy(result.Process)
	}
	return result
}

// applyScheduled ignores shares, because the leader would propose a rejected run again and again.
func (c *RegisterProcess) applyScheduled(s *state) Result {
	if result, found := c.applyToExisting(s); found {
		return result
	}
	return c.create(s)
}

// applyToExisting handles a registration that creates no process: a repeat, a conflict or a merge.
func (c *RegisterProcess) applyToExisting(s *state) (_ Result, found bool) {
	r := &c.Registration
	if p, hash := s.registered(r); p != nil {
		if hash == c.Hash {
			if p.temporary() && !c.Temporary {
				s.changed(p, registry.ChangeUpdated, 0)
				p = s.makePermanent(p)
			}
			return Result{Process: p}, true
		}
		return refuse(registry.CodeAlreadyExists, registry.Fields{ProcessID: r.ID, ExistingHash: hexOf(hash), NewHash: hexOf(c.Hash)}), true
	}
	if rules.Merges(r) {
		if holder := s.holderOf(mergeName(r.Identity.Kind, r.Unique, r.Debounce)); holder != nil {
			return s.merge(holder, c), true
		}
	}
	return Result{}, false
}

func (c *RegisterProcess) create(s *state) Result {
	r := c.Registration
	if refusal := s.checkWakeTarget(r.WakeTarget); refusal != nil {
		return Result{Refusal: refusal}
	}
	if r.Parent != nil {
		if refusal := s.link(&r); refusal != nil {
			return Result{Refusal: refusal}
		}
	}
	if refusal := s.prepareBudget(&r); refusal != nil {
		return Result{Refusal: refusal}
	}
	ancestorKey, refusal := s.checkDeadlock(&r, c.IfDeadlock != nil)
	if refusal != nil {
		return Result{Refusal: refusal}
	}
	if r.LargeInput, refusal = s.values.adopt(r.ID, r.LargeInput); refusal != nil {
		return Result{Refusal: refusal}
	}
	p := &process{
		registrationHash: c.Hash, createdAtMs: s.ClockMs, updatedAtMs: s.ClockMs, life: s.Revision + 1, beganMs: s.LeaseTimeMs,
	}
	s.waitFor(p, r.NotBefore)
	r.NotBefore = registry.Moment{}
	s.register(p, r, ancestorKey)
	s.markLock(p, s.createsLock(c))
	if c.Temporary {
		p.keepFrom(s.LeaseTimeMs)
	}
	s.joinTree(p)
	s.joinLineage(p)
	s.joinBudgets(p)
	s.enqueue(p)
	if r.Debounce != nil {
		s.debounce(p)
	}
	p.revision = s.changed(p, registry.ChangeRegistered, 0)
	s.put(nil, p)
	return Result{Process: s.endIfDeadlocked(p, c.IfDeadlock)}
}

// runningCause returns the unfinished process that a registration names as its cause, or nil. Any
// caller can name any process, so one that the caller may not use does not count.
func (s *state) runningCause(r *registry.ProcessRegistration, command Command) *process {
	cause := s.causeOf(r)
	if cause == nil || cause.ended() || !s.callerMayUse(command, cause.id) {
		return nil
	}
	return cause
}

// checkWakeTarget refuses one process too many whose wakes go to a session.
// Spec A16.
func (s *state) checkWakeTarget(target *registry.SessionScope) *registry.Error {
	if target == nil || s.wakeTargets[target.SessionID] == nil {
		return nil
	}
	if count := s.wakeTargets[target.SessionID].Len() + 1; count > registry.MaxWakeTargetsPerSession {
		return overLimit(registry.CodeTooLarge, registry.MaxWakeTargetsPerSession, uint64(count), registry.Fields{Field: "wake_target", SessionID: target.SessionID})
	}
	return nil
}

// notFound returns the error for an unknown process ID.
func notFound(id string) *registry.Error {
	return registry.Errorf(registry.CodeNotFound, registry.Fields{ProcessID: id}, "unknown process `%s`", id)
}

func unknownProcess(id string) Result { return Result{Refusal: notFound(id)} }

// alreadyTerminal returns the error for a write that needs an unfinished process.
func alreadyTerminal(p *process) *registry.Error {
	return &registry.Error{Code: registry.CodeTerminal, Fields: registry.Fields{ProcessID: p.id, State: p.status().State.String()}}
}

// checkLife reports whether the command was decided against the current generation, or against one with
// the same event types and policy because it has continued as new. p is nil if the process does not exist.
func checkLife(c Command, p *process) bool {
	if c.Life == nil {
		return true
	}
	if p == nil {
		return *c.Life == 0
	}
	return p.succeeds(*c.Life)
}

// checkFence rejects a write whose fence does not match the current lease, and an unfenced write if
// the process requires a fence. An expired lease passes unless it was superseded, because no other
// owner can have started. See spec A2.
func checkFence(c Command, p *process, required bool) *registry.Error {
	if c.Fence == nil && !(required && p.common.Fencing == registry.FencingRequired) {
		return nil
	}
	if f := c.Fence; f != nil && p.lease != nil && f.LeaseToken == p.lease.Token && f.FencingToken == p.fencing {
		return nil
	}
	current := p.fencing
	fields := registry.Fields{ProcessID: p.id, FencingToken: &current}
	if c.Fence != nil {
		fields.Value = &c.Fence.FencingToken
	}
	return &registry.Error{Code: registry.CodeFenced, Fields: fields}
}

// Process returns a record, nil when there is none.
func (v View) Process(id string) *registry.ProcessRecord {
	p, ok := v.state.processes.Get(id)
	if !ok {
		return nil
	}
	record := p.Record()
	v.state.annotate(&record, p)
	return &record
}

// EventTypes returns the generation and event types of a process, or 0 and nil if it does not
// exist. The types must not be modified.
func (m *Machine) EventTypes(id string) (life uint64, types []registry.ProcessEventType) {
	m.Read(func(v View) {
		if p, ok := v.state.processes.Get(id); ok {
			life, types = p.life, p.common.EventTypes
		}
	})
	return life, types
}

// ListProcesses reads one page of the records that match, by id ascending.
// Spec 5.23, A15.
func (v View) ListProcesses(filter registry.ProcessListFilter, request registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	return v.ListProcessesAt(filter, request, 0)
}

// ListProcessesAt is [View.ListProcesses] with the current time, which decides whether a process is
// stuck. The state's own clock does not advance without writes.
func (v View) ListProcessesAt(filter registry.ProcessListFilter, request registry.PageRequest, nowMs uint64) (registry.Page[registry.ProcessRecord], error) {
	m := newMatcher(filter, nowMs)
	m.withoutLocks = v.withoutLocks
	pager, err := newPager[registry.ProcessRecord](request, listProcesses)
	if err != nil {
		return pager.page, err
	}
	examine := func(p *process) bool {
		if !strings.HasPrefix(p.id, filter.IDPrefix) || !pager.more(p.id) {
			return false
		}
		if !m.matches(v.state, p) {
			return true
		}
		record := p.Record()
		v.state.annotate(&record, p)
		return pager.add(record, pageBytes(&record))
	}
	// IDs with a common prefix are adjacent.
	first := max(pager.after, filter.IDPrefix)
	// Children and running records have indexes of their own, so that a long history does not
	// slow their lists down.
	if ids, ok := v.state.finishedSince(filter.CausedBy, filter.EndedSinceMs); ok {
		start, _ := slices.BinarySearch(ids, first)
		for _, id := range ids[start:] {
			if p, _ := v.state.processes.Get(id); id != pager.after && !examine(p) {
				break
			}
		}
	} else if filter.CausedBy != "" {
		v.state.trees.caused.Ascend(causeKey{filter.CausedBy, first}, func(key causeKey) bool {
			if key.causeID != filter.CausedBy {
				return false
			}
			p, _ := v.state.processes.Get(key.id)
			return key.id == pager.after || examine(p)
		})
	} else if m.Status == registry.StatusRunning {
		running := v.state.running
		if filter.Kind != "" {
			of, ok := v.state.queue.kinds.Get(filter.Kind)
			if !ok {
				return pager.page, nil
			}
			running = of.ids
		}
		running.Ascend(first, func(id string) bool {
			if id == pager.after {
				return true
			}
			p, _ := v.state.processes.Get(id)
			return examine(p)
		})
	} else {
		v.state.processes.Ascend(first, func(id string, p *process) bool { return id == pager.after || examine(p) })
	}
	return pager.page, nil
}

// ListNonTerminal reads one page of the running records, by id ascending. Spec
// 5.25, A15.
func (v View) ListNonTerminal(request registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
	return v.ListProcesses(registry.ProcessListFilter{Status: registry.StatusRunning}, request)
}

// pageBytes is how many bytes a record counts towards the limit of a page. That includes its
// selectors, which can be long.
func pageBytes(r *registry.ProcessRecord) int {
	return max(recordSize(r), rules.RegistrationBytes(&r.ProcessRegistration))
}

func pastLifeSize(l *registry.PastLife) int {
	return 128 + len(l.Code) + len(l.Message) + len(l.By.Name) + len(l.Reason)
}

func namesSize(names []string, overhead int) (size int) {
	for _, name := range names {
		size += overhead + len(name)
	}
	return size
}

func waitNamesSize(parked *registry.Parking) int {
	return namesSize(parked.Signals, 16) + namesSize(parked.Questions, 16)
}

// recordSize is about how many bytes a record takes on the wire. Claim-next uses it too,
// so it changes with a format only.
func recordSize(r *registry.ProcessRecord) int {
	size := 512 + len(r.ID) + len(r.Input.Call) + len(r.Input.Payload) + len(r.Input.CreateRequest) + len(r.Input.TurnInput) +
		len(r.Input.OutputContract) + len(r.Input.Metadata) + len(r.Identity.Definition)
	for i := range r.EventTypes {
		size += 64 + len(r.EventTypes[i].Name) + len(r.EventTypes[i].PayloadSchema)
	}
	if r.ExternalRef != nil {
		size += len(r.ExternalRef.Metadata)
	}
	for i := range r.Runs.PastLeases {
		size += 64 + len(r.Runs.PastLeases[i].OwnerID) + len(r.Runs.PastLeases[i].Message)
	}
	size += stepFactsSize(&r.Runs) + usageSize(r.Runs.Usage) + len(r.Runs.Successor) + len(r.Runs.Workflow) + len(r.Runs.Language)
	size += len(r.OnFailure) + failureLinksSize(&r.Runs)
	if r.Budget != nil {
		size += amountBytes * len(r.Budget.Amounts)
	}
	for i := range r.Budgets {
		size += len(r.Budgets[i].ProcessID) + 3*amountBytes*len(r.Budgets[i].Total)
		for _, raise := range r.Budgets[i].Raises {
			size += len(raise.By.Name) + amountBytes*(1+len(raise.Added))
		}
	}
	if r.Parent != nil {
		size += len(r.Parent.Name) + len(r.Parent.KeyID)
	}
	size += rules.KeysSize(&r.ProcessRegistration, 0)
	if parked := r.Runs.Parked; parked != nil {
		size += waitNamesSize(parked)
		for _, wait := range parked.Children {
			size += namesSize(wait.ProcessIDs, 4)
		}
	}
	for i := range r.PastLives {
		size += pastLifeSize(&r.PastLives[i])
	}
	if out := r.Status.AwaitOutput; out != nil {
		size += len(out.Value) + len(out.Raw) + len(out.Message) + len(out.Control)
	}
	return size
}
