// Package model is an executable reference model of the registry: a second, simple implementation
// written from docs/spec/core.md, whose sections its comments cite. Property tests and history
// checkers compare the real implementations with it, so it shares no logic with them. From package
// registry it uses only types, and the functions whose output the spec defines byte for byte:
// canonical JSON, equality, hashes and JSON encodings.
//
// The model is deterministic. Whatever an implementation may choose, such as lease tokens and
// timestamps, is part of the operation. The model has no pagination, assumes valid arguments, and
// enforces none of the limits in spec A16.
package model

import (
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// State is the whole state.
type State struct {
	// Revision counts the operations that wrote something, even an unchanged value.
	Revision uint64
	// ClockMs and LeaseTimeMs are the clocks of spec A3 and A4.
	ClockMs     uint64
	LeaseTimeMs uint64
	// Fencing is the last fencing token. See spec A1.
	Fencing      uint64
	TakeoverTerm uint64
	Processes    map[string]*Process
	Grants       map[Grant]registry.ProcessHandleDescriptor
	Sessions     map[string]*Session
	// Retention has the rules by kind. See spec A29.
	Retention map[string]registry.RetentionRule
	Schedules map[registry.ScheduleKey]Schedule
	// ScheduleChanges counts the changes to schedules, which do not advance the revision.
	ScheduleChanges uint64
	Limits          Limits
	// Values has the large values by the ID of their upload. See spec 11.
	Values  map[string]Value
	Archive Archive
	// Remembers enables the behavior of format 2 and later: a process records whose completion woke
	// it, and pruned leases keep their slots.
	Remembers bool
	// ShowsSteps enables the behavior of format 3 and later: records have failing steps, warnings
	// and the epoch. See spec 9.8.
	ShowsSteps bool
	// KeepsDelays enables the behavior of format 3 and later: a process that finishes unsuccessfully
	// retains its delay. See spec A32.
	KeepsDelays bool
	// HasTrees enables the behavior of format 3 and later: records show cancel requests and read
	// failures. See spec A34.
	HasTrees bool
	// Reserves enables the behavior of format 3 and later: starving processes get reservations. See
	// spec A31.
	Reserves bool
	// ProtectsCleanup enables the behavior of format 4 and later: only time bounds a cleanup. See spec A34.
	ProtectsCleanup bool
	// HasVersions enables the behavior of format 4 and later: a continue keeps the handler version, and
	// lost leases are counted. See spec 9.13 and A25.
	HasVersions bool
	// HasWorkflows enables the behavior of format 5 and later: begun jobs have their own sub-queues.
	HasWorkflows bool
	// KeepsRelied enables the behavior of format 4 and later: a merge retains its holder, a cycle of
	// serial keys fails a child, and streams have tails. See spec A35 and 10.1. It also enables spec 15.
	KeepsRelied bool
	// MarksLocks enables the behavior of format 8 and later: locks are exempt from the rules for jobs, and
	// the holders of a name are bounded. [State.MarkLocks] sets it. See spec 20. It also makes
	// a prune spare the jobs that are needed.
	MarksLocks bool
	// MergesLabels enables the behavior of format 8 and later: a debounce merge replaces the labels. See spec A35.
	MergesLabels bool
	// Decided has the event logs by generation, as the leader saw them when it decided the current
	// operations. If it is nil, the leader sees the current ones.
	Decided map[uint64][]Event
}

// Grant is a scope and a process. See spec A18.
type Grant struct {
	Scope     registry.SessionScope
	ProcessID string
}

// Process is a process with its events and its lease.
type Process struct {
	// Registration has complete event types. See spec 4.1.
	Registration registry.ProcessRegistration
	Hash         string
	// Life is the generation: the revision at which the process was registered. Revision is the
	// revision of its last change, not counting lease changes.
	Life           uint64
	Revision       uint64
	CreatedAtMs    uint64
	UpdatedAtMs    uint64
	ExternalRef    *registry.ProcessExternalRef
	FirstStarted   *registry.ProcessStarted
	AbandonRequest *registry.AbandonRequest
	Wait           *registry.WaitState
	State          registry.ProcessState
	Output         *registry.ProcessAwaitOutput
	Events         []Event
	// Acked has the sequences whose wakes were consumed.
	Acked map[uint64]bool
	Lease Lease
	// Runs is what the record shows. See spec A25. If the time in it was given as a duration,
	// NotBeforeMs is its end on lease time. See spec A4.
	Runs        registry.ProcessRuns
	NotBeforeMs uint64
	// FallbackMs is the lease time at which a provisional suspension ends. See spec 5.35.
	FallbackMs uint64
	// BeganMs is the lease time of the registration.
	BeganMs uint64
	// WokenBy is the process whose completion woke this one. It is set until this one suspends
	// again.
	WokenBy string
	// FirstLife is the revision of the registration, and Earlier is the previous generation. See
	// spec A32.
	FirstLife uint64
	Earlier   *Process
	PastLives []registry.PastLife
	// InheritsVersion is true if a continue has made the handler version final. See spec 9.13.
	InheritsVersion bool
	// LostLeases counts the leases that were lost in a row, up to 2, until the next dispatch. See spec A25.
	LostLeases uint8
	// CleanupEndMs is the lease time at which the time for cleanup elapses, or 0 if it has not begun.
	// EndRevision is the revision at which the process finished. See spec A34.
	CleanupEndMs uint64
	EndRevision  uint64
	// Leased is true once this generation has had a lease. Merged has the registrations that were
	// merged into any generation. AncestorKey is the serial key of the nearest ancestor that had one
	// when the process was first registered. See spec A35.
	Leased      bool
	Merged      []MergedID
	AncestorKey string
	// Reliers has the first generations of the processes that rely on this one. See spec A35.
	Reliers []uint64
	// Streams has the output streams by name. Clones of the state share it.
	Streams map[string]Stream
	// Origin is 0 unless the generation began by continuing as new, and ContinuedAtMs unless it ended so.
	// SignalIDs has the payload hashes of earlier signals by replay key. See spec 15.1.
	Origin, ContinuedAtMs uint64
	SignalIDs             map[string][32]byte
	// Successor is nil until the job gets a signal from SignalOrRegister. InitialSignals is how many this
	// generation was registered with. See spec 15.2.
	Successor      *Successor
	InitialSignals int
	// Temporary is true for a lock that is deleted when it is free. FreeSinceMs is the lease time at which
	// such a lock was created or last became free. See spec 20.
	Temporary   bool
	FreeSinceMs uint64
	// Marked is true for a lock from format 8 on. Below that format, ResemblesLock follows the registration,
	// and matters only to reads.
	Marked, ResemblesLock bool
}

// Event is a stored event. Repeats of it have the same hash.
type Event struct {
	registry.ProcessEvent
	PayloadHash [32]byte
}

// Lease is the lease of a process. EndMs is in lease time. Fencing stays after
// a release.
type Lease struct {
	Held        bool
	Owner       registry.LeaseOwnerIdentity
	Token       string
	Fencing     uint64
	ClaimedAtMs uint64
	BeganMs     uint64
	EndMs       uint64
	// Over is true if the attempt was already counted when the lease expired.
	Over bool
	// Keys are all limit keys of the process at the grant. See spec A31.
	Keys []string
	// Isolated is true if its claim isolated crashes, and LostBefore is then the process's LostLeases.
	Isolated   bool
	LostBefore uint8
	// Bound is how many holders the holder's AcquireLock has allowed, or 0.
	Bound uint32
	// HasLanguage is true if a claim with a language got it for a plain handler.
	HasLanguage bool
}

// Answer is the response to a call. If Code is 0, the field for the method's result is set.
// Otherwise Fields holds the error fields that the contract guarantees.
type Answer struct {
	Code     registry.Code
	Fields   registry.Fields
	Record   *registry.ProcessRecord
	Event    *registry.ProcessEvent
	Delivery *registry.ProcessWakeDelivery
	Lease    *registry.ProcessLease
	// Busy: Lease has another owner.
	Busy    bool
	Records []registry.ProcessRecord
	Events  []registry.ProcessEvent
	Count   uint64
	Has     bool
	Grants  []registry.ProcessHandleGrant
	Entries []registry.ProcessHandleGrantEntry
	Deleted *registry.ProcessSessionDeleteReport
	Pruned  *registry.ProcessPruneReport
	Fence   *registry.FenceStatus
	Claims  []registry.ClaimedProcess
	Session string
	Outcome *Outcome
	Batch   []Answer
	Work    []registry.WorkCount
	// Schedules is the result of ListSchedules.
	Schedules []registry.ScheduleRecord
	Limits    []registry.LimitRecord
	Locks     []registry.LockStatus `json:",omitempty"`
	// Ends has the error code of each item of FinishProcesses or WriteStreams, or 0 for success.
	Ends []registry.Code
	// Again is true for the cached response to a retried write. For writes in a client session and
	// operations in a batch, Revision is the revision of the resulting state.
	Again    bool
	Revision uint64
}

// Entry is a group of operations in the log, decided at one time.
type Entry struct {
	// Term is the term in which the entry was decided. It may be committed in
	// another.
	Term       uint64
	CommitTerm uint64
	StampMs    uint64
	// Takeover is the first entry of a term. It has no operations.
	Takeover bool
	Ops      []Op
}

func New() *State {
	return &State{
		Processes: map[string]*Process{}, Grants: map[Grant]registry.ProcessHandleDescriptor{}, Sessions: map[string]*Session{},
		Retention: map[string]registry.RetentionRule{}, Schedules: map[registry.ScheduleKey]Schedule{}, Values: map[string]Value{},
		Limits: Limits{
			Set: map[registry.LimitTarget]registry.LimitRecord{}, Windows: map[string]Window{}, Turns: map[Party]Turn{},
			Histories: map[string][]PastGrant{}, Unserved: map[Needs]bool{},
		},
	}
}

// Clone returns an independent copy.
func (s *State) Clone() *State {
	return s.Fork(slices.Collect(maps.Keys(s.Processes))...)
}

// Step returns the response to an operation and the resulting state. It does not modify s.
func Step(s *State, op Op) (*State, Answer) {
	next := s.Clone()
	return next, next.Do(op)
}

// Apply applies an entry. It returns false and changes nothing if the entry was
// committed in another term than it was decided in, or before the takeover of
// its term.
func (s *State) Apply(e Entry) ([]Answer, bool) {
	if e.Term != e.CommitTerm {
		return nil, false
	}
	if !e.Takeover && s.TakeoverTerm != e.Term {
		return nil, false
	}
	if e.StampMs > s.ClockMs {
		passed := e.StampMs - s.ClockMs
		s.ClockMs = e.StampMs
		if !e.Takeover {
			s.LeaseTimeMs += min(passed, 2000)
		}
	}
	s.passTime()
	s.changePhases()
	if e.Takeover {
		s.TakeoverTerm = e.Term
		return nil, true
	}
	var answers []Answer
	for _, op := range e.Ops {
		answers = append(answers, s.Do(op))
	}
	return answers, true
}

// Life returns the generation of a process, or 0 if it does not exist. See spec A12.
func (s *State) Life(id string) uint64 {
	if p := s.Processes[id]; p != nil {
		return p.Life
	}
	return 0
}

func (s *State) withProcess(id string, do func(p *Process) Answer) Answer {
	p := s.Processes[id]
	if p == nil {
		return refuse(registry.CodeNotFound, id)
	}
	return do(p)
}

// withFence checks the fence in the order of spec A2. required means that "fencing: required"
// applies to the write.
func (s *State) withFence(id string, f *registry.Fence, required bool, do func(p *Process) Answer) Answer {
	return s.withProcess(id, func(p *Process) Answer {
		if !p.passesFence(f, required) {
			return p.refuseFence()
		}
		return do(p)
	})
}

func (p *Process) refuseFence() Answer {
	a := refuse(registry.CodeFenced, p.Registration.ID)
	a.Fields.FencingToken = new(p.Lease.Fencing)
	return a
}

func (p *Process) passesFence(f *registry.Fence, required bool) bool {
	if f == nil {
		return !required || p.Registration.Fencing != registry.FencingRequired
	}
	// An expired lease is accepted, because no other lease has superseded it.
	return p.Lease.Held && p.Lease.Token == f.LeaseToken && p.Lease.Fencing == f.FencingToken
}

// changed counts a change of the record.
func (s *State) changed(p *Process) {
	s.Revision++
	p.Revision = s.Revision
	p.UpdatedAtMs = s.ClockMs
	s.deriveLock(p)
}

func refuse(code registry.Code, id string) Answer {
	return Answer{Code: code, Fields: registry.Fields{ProcessID: id}}
}

func (p *Process) refuseTerminal() Answer {
	a := refuse(registry.CodeTerminal, p.Registration.ID)
	a.Fields.State = p.State.String()
	return a
}

// recordAnswer returns the current record. See spec 3.13 and A12.
func (p *Process) recordAnswer() Answer {
	var endedAtMs uint64
	var largeResult *registry.LargeValue
	if end := slices.IndexFunc(p.Events, func(e Event) bool { return e.Semantics.Terminal != nil }); end >= 0 {
		endedAtMs, largeResult = p.Events[end].OccurredAtMs, p.Events[end].Large
	}
	return Answer{Record: &registry.ProcessRecord{
		ProcessRegistration: p.Registration, RegistrationHash: p.Hash,
		CreatedAtMs: p.CreatedAtMs, UpdatedAtMs: p.UpdatedAtMs, ExternalRef: p.ExternalRef, FirstStarted: p.FirstStarted,
		AbandonRequest: p.AbandonRequest, Wait: p.Wait, Status: registry.ProcessStatus{State: p.State, AwaitOutput: p.Output},
		Life: p.Life, Revision: p.Revision, Runs: p.Runs, EndedAtMs: endedAtMs, PastLives: p.PastLives, LargeResult: largeResult,
		Lock: p.IsLock(),
	}}
}

// Fork is a Clone that may change only these processes. The others are shared.
func (s *State) Fork(ids ...string) *State {
	c := *s
	c.Processes, c.Grants = maps.Clone(s.Processes), maps.Clone(s.Grants)
	for _, id := range ids {
		if p := c.Processes[id]; p != nil {
			c.Processes[id] = p.clone()
		}
	}
	c.Sessions, c.Retention, c.Schedules = maps.Clone(s.Sessions), maps.Clone(s.Retention), maps.Clone(s.Schedules)
	c.Limits, c.Values = s.Limits.clone(), maps.Clone(s.Values)
	for id, session := range c.Sessions {
		c.Sessions[id] = session.clone()
	}
	return &c
}

func (p *Process) clone() *Process {
	row := *p
	// Events never change, and Clip makes the next append copy them.
	row.Events, row.Acked = slices.Clip(p.Events), maps.Clone(p.Acked)
	return &row
}
