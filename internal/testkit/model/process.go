package model

import (
	"cmp"
	"encoding/hex"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// register models spec 5.2 with A31 and A35.
type register struct {
	Registration registry.ProcessRegistration
	// Scheduled is true for the job of a schedule, and Spawned if a batch has just recorded its spawn.
	Scheduled, Spawned bool
	// Lock is true if AcquireLock creates the process, and Temporary for a temporary lock. See spec 20.
	Lock, Temporary bool
}

func (op register) step(s *State) Answer {
	r, sum := completed(op.Registration)
	hash := hex.EncodeToString(sum[:])
	if a, found := s.repeatRegistration(r, hash); found {
		if p := s.Processes[r.ID]; a.Code == 0 && p != nil && p.Hash == hash && p.Temporary && !op.Temporary {
			p.Temporary = false
			s.Revision++
		}
		return a
	}
	if holder := s.Holder(r); holder != nil {
		return s.merge(holder, r, hash)
	}
	p := &Process{Registration: r}
	p.Marked = s.MarksLocks && (p.isDefinedAsLock() || op.Lock && p.MayBeLock())
	if !op.Scheduled && s.exceedsShare(p) {
		return refuse(registry.CodeQuotaExceeded, r.ID)
	}
	a := s.create(r, hash, op.Spawned)
	if a.Code != 0 {
		return a
	}
	created := s.Processes[r.ID]
	created.Marked = p.Marked
	if op.Temporary {
		created.Temporary, created.FreeSinceMs = true, s.LeaseTimeMs
	}
	return created.recordAnswer()
}

// completed returns a registration with all its event types, and its hash.
func completed(r registry.ProcessRegistration) (registry.ProcessRegistration, [32]byte) {
	r.EventTypes = completeTypes(r.EventTypes)
	sum, err := r.Hash()
	if err != nil {
		panic(err)
	}
	return r, sum
}

// repeatRegistration responds to a registration whose ID has been used.
func (s *State) repeatRegistration(r registry.ProcessRegistration, hash string) (_ Answer, found bool) {
	var p *Process
	var existing string
	if r.Unique != nil || r.Debounce != nil {
		p, existing = s.mergedInto(r.ID)
	}
	if own := s.Processes[r.ID]; p == nil && own != nil {
		p, existing = own, own.Hash
	}
	if p == nil {
		return Answer{}, false
	}
	if existing != hash {
		return Answer{Code: registry.CodeAlreadyExists, Fields: registry.Fields{ProcessID: r.ID, ExistingHash: existing, NewHash: hash}}, true
	}
	s.rely(p, r)
	return p.recordAnswer(), true
}

func (s *State) create(r registry.ProcessRegistration, hash string, spawned bool) Answer {
	if r.Parent != nil {
		if a := s.link(&r); a.Code != 0 {
			return a
		}
	}
	p := &Process{Registration: r, Hash: hash, State: registry.StateRunning, CreatedAtMs: s.ClockMs, BeganMs: s.LeaseTimeMs, Acked: map[uint64]bool{}}
	mayFail := s.KeepsRelied && spawned && p.IsAttached()
	if ancestor := s.deadlocksWith(p); ancestor != nil && (!mayFail || ancestor.SerialKey() == p.SerialKey()) {
		return refuse(registry.CodeInvalidArgument, ancestor.Registration.ID)
	}
	var ok bool
	if p.Registration.LargeInput, ok = s.adopt(r.ID, r.LargeInput); !ok {
		return refuse(registry.CodeNotFound, r.ID)
	}
	if above := s.SerialAncestors(p); above != nil {
		p.AncestorKey = above[0].SerialKey()
	}
	p.Registration.NotBefore = registry.Moment{} // the record has it in its runs
	s.waitUntil(p, r.NotBefore)
	s.debounce(p)
	s.changed(p)
	p.Life, p.FirstLife = p.Revision, p.Revision
	s.Processes[r.ID] = p
	if mayFail {
		s.failInCycle(p)
	}
	return p.recordAnswer()
}

// completeTypes adds the core types that are not declared. See spec 4.1.
func completeTypes(declared []registry.ProcessEventType) []registry.ProcessEventType {
	types := slices.Clone(declared)
	ends := map[string]registry.ProcessState{
		"completed": registry.StateCompleted, "failed": registry.StateFailed, "cancelled": registry.StateCancelled, "abandoned": registry.StateAbandoned,
	}
	for _, name := range []string{"cancel_requested", "waiting", "resumed", "completed", "failed", "cancelled", "abandoned"} {
		core := registry.ProcessEventType{Name: "process." + name, PayloadSchema: registry.JSON("{}")}
		if state := ends[name]; state != 0 {
			core.Semantics.Terminal = &registry.TerminalSpec{
				State:       state,
				AwaitOutput: &registry.Selector{Kind: registry.SelectPointer, Text: "/await_output"},
			}
		}
		if !slices.ContainsFunc(declared, func(t registry.ProcessEventType) bool { return t.Name == core.Name }) {
			types = append(types, core)
		}
	}
	return types
}

// EventTypes are those that a process declares, none for an unknown one.
func (s *State) EventTypes(id string) []registry.ProcessEventType {
	if p := s.Processes[id]; p != nil {
		return p.Registration.EventTypes
	}
	return nil
}

// GetProcess models spec 5.22 with A7.
type GetProcess struct{ ProcessID string }

func (op GetProcess) step(s *State) Answer {
	a := s.withProcess(op.ProcessID, func(p *Process) Answer { return Answer{Record: s.read(p)} })
	if a.Code != registry.CodeNotFound {
		return a
	}
	if holder, _ := s.mergedInto(op.ProcessID); holder != nil {
		a.Fields.MergedInto = holder.Registration.ID
	}
	return a
}

// read returns a record as reads show it. See spec A31, A34 and A35.
func (s *State) read(p *Process) *registry.ProcessRecord {
	record := p.recordAnswer().Record
	record.HeldBackBy, record.SerialWait, record.Merged = s.heldBackBy(p), s.serialWait(p), uint64(len(p.Merged))
	record.Suspect = p.isSuspect() && p.Runs.Parked == nil
	if counts := s.descendants(p); counts != (registry.TreeCounts{}) {
		record.Descendants = &counts
	}
	return record
}

// ListProcesses models spec 5.23.
type ListProcesses struct {
	Filter       registry.ProcessListFilter
	WithoutLocks bool `json:",omitempty"`
}

func (op ListProcesses) step(s *State) Answer {
	var a Answer
	for _, id := range s.ids() {
		if p := s.Processes[id]; s.matches(op.Filter, p) && !(op.WithoutLocks && p.IsLock()) {
			a.Records = append(a.Records, *s.read(p))
		}
	}
	return a
}

// ids are the ids of all processes, ascending.
func (s *State) ids() []string { return slices.Sorted(maps.Keys(s.Processes)) }

// matches is the rule of spec 3.20.
func (s *State) matches(f registry.ProcessListFilter, p *Process) bool {
	if f.Stuck && !(p.State == registry.StateRunning && !p.IsLock() && (p.isFailing() && !p.hasOnlyLostItsHolder() || s.isExhausted(p) || s.isNeglected(p))) {
		return false
	}
	var code string
	if p.Output != nil {
		code = p.Output.Code
	} else if steps := p.Runs.FailingSteps; p.retriesAStep() && (!p.retriesAnAttempt() || p.Runs.LastFailure.AtMs < steps[len(steps)-1].AtMs) {
		code = steps[len(steps)-1].Code
	} else if p.retriesAnAttempt() {
		code = p.Runs.LastFailure.Code
	}
	if f.Code != "" && f.Code != code {
		return false
	}
	if r := &p.Registration; f.Key != "" && f.Key != p.SerialKey() && !slices.Contains(r.LimitKeys, f.Key) &&
		(r.Unique == nil || r.Unique.Key != f.Key) && (r.Debounce == nil || r.Debounce.Key != f.Key) {
		return false
	}
	if version := f.HandlerVersion; version != nil && (*version != p.Runs.HandlerVersion || *version == 0 && !p.hasItsVersion()) {
		return false
	}
	if !strings.HasPrefix(p.Registration.ID, f.IDPrefix) || f.Owner != "" && !(s.live(p.Lease) && p.Lease.Owner.OwnerID == f.Owner) ||
		f.CausedBy != "" && p.cause() != f.CausedBy || f.Roots && !p.isListedAsRoot() {
		return false
	}
	status, definition := cmp.Or(f.Status.String(), "running"), p.Registration.Identity.Definition
	if f.EndedSinceMs > 0 || f.EndedUntilMs > 0 {
		status = cmp.Or(f.Status.String(), "any")
		if ms := p.recordAnswer().Record.EndedAtMs; p.State == registry.StateRunning || ms < f.EndedSinceMs || f.EndedUntilMs > 0 && ms >= f.EndedUntilMs {
			return false
		}
	}
	return (status == "any" || status == p.State.String()) &&
		(f.Definition == nil || definition != nil && registry.EqualJSON(f.Definition, definition)) &&
		(f.Waiting == nil || *f.Waiting == (p.Wait != nil)) && (f.Kind == "" || f.Kind == p.Registration.Identity.Kind) &&
		!slices.ContainsFunc(f.Labels, func(l registry.Label) bool { return !slices.Contains(p.Registration.Policy.Labels, l) })
}

// isFailing is the rule of spec 3.20 for a running process.
func (p *Process) isFailing() bool { return p.retriesAnAttempt() || p.retriesAStep() }

// hasOnlyLostItsHolder is the exception of spec 3.20 for a process that is failing.
func (p *Process) hasOnlyLostItsHolder() bool {
	if p.Registration.Disposition != registry.ExternallyOwned || len(p.Runs.FailingSteps) > 0 {
		return false
	}
	return p.Runs.LastFailure.Code == "lease_expired" || p.Runs.LastFailure.Code == "holder_died"
}

func (p *Process) retriesAnAttempt() bool {
	if p.Runs.LastFailure == nil || p.Runs.Parked != nil || p.Wait != nil {
		return false
	}
	last := p.Runs.PastLeases[len(p.Runs.PastLeases)-1]
	return last.Code == p.Runs.LastFailure.Code && last.EndedAtMs == p.Runs.LastFailure.AtMs
}

func (p *Process) retriesAStep() bool {
	return len(p.Runs.FailingSteps) > 0 && (p.Runs.Parked == nil || p.Runs.NotBeforeMs > 0)
}

// isNeglected is the rule of spec 3.20 for a running process.
func (s *State) isNeglected(p *Process) bool {
	if s.ClockMs-p.UpdatedAtMs <= 3_600_000 || s.live(p.Lease) || s.waits(p) || p.Wait != nil || p.Registration.Disposition == registry.ExternallyOwned {
		return false
	}
	for _, other := range s.Processes {
		if s.isDue(p) && other.State == registry.StateRunning && !s.isIdle(other) && !other.IsLock() && other.Registration.Identity.Kind == p.Registration.Identity.Kind {
			return false
		}
	}
	return len(s.heldBackBy(p)) == 0 && s.serialWait(p) == nil
}

// ListNonTerminal models spec 5.25.
type ListNonTerminal struct{}

func (ListNonTerminal) step(s *State) Answer { return s.do(ListProcesses{}) }

// completeProcess models spec 5.17 with A20. large is the reference of a large result, or nil.
func (s *State) completeProcess(op CompleteProcess, large *registry.LargeValue) Answer {
	return s.withFence(op.ProcessID, op.Fence, true, func(p *Process) Answer {
		if p.Output != nil && equal(withoutTime(*p.Output), withoutTime(op.Output)) {
			return p.recordAnswer()
		}
		eventType := "process." + map[registry.OutputKind]string{
			registry.OutputSuccess: "completed", registry.OutputFailure: "failed", registry.OutputCancelled: "cancelled", registry.OutputAbandoned: "abandoned",
		}[op.Output.Kind]
		wasRunning := p.State == registry.StateRunning
		a := s.do(AppendEvent{ProcessID: op.ProcessID, Fence: op.Fence, Request: registry.ProcessEventAppendRequest{
			EventType: eventType,
			Large:     large,
			Payload:   registry.JSON(`{"await_output":` + jsonText(op.Output) + `}`),
			Replay:    &registry.Replay{Key: "process:" + op.ProcessID + ":terminal:" + eventType},
		}})
		if a.Code != 0 {
			return a
		}
		if s.KeepsRelied && wasRunning && p.State == registry.StateCompleted {
			s.passSignals(p)
		}
		return p.recordAnswer()
	})
}

// withoutTime removes the time of the evidence. See spec A20.
func withoutTime(o registry.ProcessAwaitOutput) registry.ProcessAwaitOutput {
	if o.Evidence != nil {
		evidence := *o.Evidence
		evidence.EpochMs = 0
		o.Evidence = &evidence
	}
	return o
}

// setExternalRef models spec 5.3, which also applies to finished processes.
func (s *State) setExternalRef(op SetExternalRef) Answer {
	return s.withFence(op.ProcessID, op.Fence, false, func(p *Process) Answer {
		switch {
		case p.ExternalRef == nil:
			p.ExternalRef = &op.Ref
			s.changed(p)
		// Metadata that is null counts as absent (spec 2.1).
		case !equal(*p.ExternalRef, op.Ref):
			a := refuse(registry.CodeAlreadyExists, op.ProcessID)
			a.Fields.Existing, a.Fields.New = jsonText(*p.ExternalRef), jsonText(op.Ref)
			return a
		}
		return p.recordAnswer()
	})
}

// recordFirstStarted models spec 5.18, which also applies to finished processes.
func (s *State) recordFirstStarted(op RecordFirstStarted) Answer {
	return s.withFence(op.ProcessID, op.Fence, true, func(p *Process) Answer {
		if p.FirstStarted == nil {
			p.FirstStarted = &op.Started
			s.changed(p)
		}
		return p.recordAnswer()
	})
}

// requestProcessAbandon models spec 5.19. "fencing: required" does not apply to it (spec A2).
func (s *State) requestProcessAbandon(op RequestProcessAbandon) Answer {
	return s.withFence(op.ProcessID, op.Fence, false, func(p *Process) Answer {
		if p.State != registry.StateRunning && (p.AbandonRequest == nil || !equal(*p.AbandonRequest, op.Request)) {
			return p.refuseTerminal()
		}
		before := s.Revision
		if p.AbandonRequest == nil {
			p.AbandonRequest = &op.Request
			s.changed(p)
		}
		s.endIdle(p, before, Abandoned(op.Request))
		return p.recordAnswer()
	})
}

// Abandoned returns the output that an abandon request produces. See spec A28.
func Abandoned(request registry.AbandonRequest) registry.ProcessAwaitOutput {
	return registry.ProcessAwaitOutput{Kind: registry.OutputAbandoned, Evidence: &registry.AbandonEvidence{
		Writer: registry.WriterReconciledRequest, EpochMs: request.RequestedAtMs,
	}}
}

// setProcessWait models spec 5.20. An equal wait is a change too.
func (s *State) setProcessWait(op SetProcessWait) Answer {
	return s.withFence(op.ProcessID, op.Fence, true, func(p *Process) Answer {
		if p.State != registry.StateRunning {
			return p.refuseTerminal()
		}
		p.Wait = &op.Wait
		s.changed(p)
		return p.recordAnswer()
	})
}

// clearProcessWait models spec 5.21. It is a change even if nothing was set.
func (s *State) clearProcessWait(op ClearProcessWait) Answer {
	return s.withFence(op.ProcessID, op.Fence, true, func(p *Process) Answer {
		p.Wait = nil
		s.changed(p)
		return p.recordAnswer()
	})
}
