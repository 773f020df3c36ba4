package fsm

import (
	"errors"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file signals the holder of a unique key or registers one, and decides what becomes of the
// signals that a job has not read when it completes. See spec 15.2 and ADR 0046.

// fieldUntilStarted is the field of the error for a holder that gives up its key when it starts.
const fieldUntilStarted = "unique.until_started"

// UnreadSignals is what the leader has found in a job's journal. Signals that have arrived since then
// are unread too, so a nil value stands for all signals.
type UnreadSignals struct {
	// Through is the last event that the leader has looked at.
	Through uint64   `codec:"1,omitempty,format=4"`
	Events  EventSet `codec:"2,omitempty,format=4"`
	// Life is the generation that the leader has looked at. A completion without a fence can meet another.
	Life uint64 `codec:"3,omitempty,format=4"`
	// Awaited means that the handler has waited for one of Events that is from [SignalOrRegister].
	Awaited bool `codec:"4,omitempty,format=4"`
}

func (u *UnreadSignals) has(p *process, e *event) bool {
	return u == nil || u.Life != p.life || e.Sequence > u.Through || u.Events.has(e.Sequence)
}

// isSignal is false for the event that closes a question.
func isSignal(eventType, replayKey string) bool {
	return eventType == rules.EventSignal && !strings.HasPrefix(replayKey, rules.AnswerKey)
}

// signalsAndAnswers iterates over the events of type work.signal, oldest first.
func (p *process) signalsAndAnswers() iter.Seq[*event] {
	return func(yield func(*event) bool) {
		for e, _ := p.ofType(rules.EventSignal, 0); e != nil; e, _ = p.ofType(rules.EventSignal, e.Sequence) {
			if !yield(e) {
				return
			}
		}
	}
}

// HasSignals reports whether the cluster's format knows [UnreadSignals], and a process has got any signal.
func (v View) HasSignals(id string) bool {
	p, ok := v.state.processes.Get(id)
	if !ok || v.state.Format < 4 {
		return false
	}
	_, count := p.ofType(rules.EventSignal, 0)
	return count > 0
}

// inbox belongs to a job that has had a signal from [SignalOrRegister]. It is immutable.
type inbox struct {
	// Successor is the registration of the latest such call.
	Successor RegisterProcess `codec:"1"`
	// Initial is how many signals the job was registered with, which are its first events, and Misses how
	// many jobs in a row have passed them on without reading any. Both are 0 once a generation has read one.
	Initial uint64 `codec:"2,omitempty,format=4"`
	Misses  uint64 `codec:"3,omitempty,format=4"`
}

// maxMisses ends a chain of successors whose waits always give up before they take a signal.
const maxMisses = 100

// afterProgress returns the inbox for the next generation of a job that has read a signal, or that an
// operator has continued. It accepts nil.
func (in *inbox) afterProgress() *inbox {
	if in == nil {
		return nil
	}
	return &inbox{Successor: in.Successor}
}

func (in *inbox) memory() int {
	if in == nil {
		return 0
	}
	return processBytes + rules.RegistrationMemory(&in.Successor.Registration)
}

// setInbox leaves the memory estimate to the caller.
func (p *process) setInbox(in *inbox) {
	if in != p.inbox {
		p.details = new(*p.details)
		p.inbox = in
	}
}

// withInbox returns the next version of a stored process.
func (p *process) withInbox(in *inbox) *process {
	next := *p
	next.bytes += in.memory() - p.inbox.memory()
	next.setInbox(in)
	// A worker of 0.3.0 can read a signal without recording that, and a successor would get it again.
	next.requiresHints = true
	return &next
}

// SignalOrRegister is the command for spec 15.2. The hash of the registration also covers its unique
// key and the signal.
type SignalOrRegister struct {
	Register    RegisterProcess `codec:"1"`
	Payload     registry.JSON   `codec:"2,omitempty"`
	PayloadHash [32]byte        `codec:"3"`
}

func (*SignalOrRegister) Kind() Kind { return KindSignalOrRegister }

// check ensures that registering a successor cannot fail.
func (c *SignalOrRegister) check() error {
	if r := &c.Register.Registration; r.Unique == nil || r.Parent != nil || r.WakeTarget != nil || r.LargeInput != nil {
		return errors.New("a registration with a signal needs a unique key, and can have no parent, wake target or large input")
	}
	return nil
}

// Append returns the equivalent append to the holder of the key, or nil if there is none.
func (c *SignalOrRegister) Append(v View) *AppendEvent {
	if holder := c.holder(v.state); holder != nil {
		return &AppendEvent{ProcessID: holder.id, EventType: rules.EventSignal}
	}
	return nil
}

func (c *SignalOrRegister) holder(s *state) *process {
	r := &c.Register.Registration
	return s.holderOf(mergeName(r.Identity.Kind, r.Unique, nil))
}

func (c *SignalOrRegister) apply(s *state, command Command) Result {
	r := &c.Register.Registration
	signal := &event{
		ProcessEvent: registry.ProcessEvent{EventType: rules.EventSignal, Payload: c.Payload, ReplayKey: rules.SubmittedKey + r.ID, OccurredAtMs: s.ClockMs},
		PayloadHash:  c.PayloadHash,
	}
	if p, _ := s.registered(r); p != nil {
		return c.Register.apply(s, command) // a repeat, or a conflict
	}
	holder := c.holder(s)
	if holder == nil {
		if refusal := s.checkShares(r, command); refusal != nil {
			return Result{Refusal: refusal}
		}
		return s.registerWithSignals(c.Register, r.ID, []*event{signal}, 0)
	}
	// The holder may have got the signal from a predecessor, which has been deleted with its merged IDs.
	if result, found := s.replayEvent(holder, signal.ReplayKey, signal.PayloadHash); found {
		result.Event = nil // or a cached response would be tied to this generation
		return result
	}
	switch refusal := s.repeatedSignal(holder, signal.ReplayKey, signal.PayloadHash); {
	case refusal == nil:
	case refusal.Code == registry.CodeAlreadyExists:
		return Result{Process: holder}
	default:
		return Result{Refusal: refusal}
	}
	if refusal := holder.refuseSignal(); refusal != nil {
		return Result{Refusal: refusal}
	}
	s.merge(holder, &c.Register)
	s.rely(holder, r, command)
	in := &inbox{Successor: c.Register}
	if holder.inbox != nil {
		in.Initial, in.Misses = holder.inbox.Initial, holder.inbox.Misses
	}
	p := holder.withInbox(in)
	s.put(holder, p)
	return Result{Process: s.storeEvent(p, signal, nil, nil).Process}
}

// refuseSignal returns why the holder of a key takes no signal, or nil.
func (p *process) refuseSignal() *registry.Error {
	switch {
	case !p.keyed.staysUnique():
		return refuse(registry.CodeInvalidArgument, registry.Fields{ProcessID: p.id, Field: fieldUntilStarted}).Refusal
	case p.stopRequested():
		return refuseStopping(p)
	case len(p.events) >= registry.MaxEventsPerProcess:
		return tooManyEvents(p)
	}
	return nil
}

// registerWithSignals creates a job under the given ID, with signals as its first events.
func (s *state) registerWithSignals(call RegisterProcess, id string, signals []*event, misses uint64) Result {
	register := call
	register.Registration.ID = id
	result := register.create(s)
	if result.Refusal != nil {
		return result
	}
	p := result.Process.withInbox(&inbox{Successor: call, Initial: uint64(len(signals)), Misses: misses})
	for _, e := range signals {
		p.carry(e)
	}
	s.put(result.Process, p)
	return Result{Process: p}
}

// complete appends the terminal event of a successful process. Its unread signals from
// [SignalOrRegister] go to a successor, and any others leave a warning.
func (s *state) complete(old *process, end *event, unread *UnreadSignals) Result {
	passed, misses, dropped := old.sortUnread(unread)
	if old.inbox == nil && !dropped {
		return s.storeEvent(old, end, nil, nil)
	}
	p := old.withInbox(nil)
	warned := slices.ContainsFunc(p.runs().Warnings, func(warning string) bool { return strings.HasPrefix(warning, rules.UnreadSignalsWarning) })
	if dropped && !warned {
		s.applyEffect(p, &StepEffect{Warning: rules.UnreadSignalsWarning})
	}
	if len(passed) > 0 {
		runs := p.runs()
		runs.Successor = s.successorID(old.inbox.Successor.Registration.ID)
		p.setRuns(runs)
	}
	s.put(old, p)
	result := s.storeEvent(p, end, nil, nil)
	if len(passed) > 0 {
		s.registerWithSignals(old.inbox.Successor, p.runs().Successor, passed, misses)
	}
	return result
}

// sortUnread returns the unread signals that a successor gets, its [inbox.Misses], and whether there are
// other unread signals.
func (p *process) sortUnread(unread *UnreadSignals) (passed []*event, misses uint64, dropped bool) {
	for e := range p.signalsAndAnswers() {
		switch {
		case !isSignal(e.EventType, e.ReplayKey) || !unread.has(p, e):
		case p.isSubmitted(e):
			passed = append(passed, e)
		default:
			dropped = true
		}
	}
	if len(passed) == 0 || p.hasReadSubmitted(unread) {
		return passed, 0, dropped
	}
	if unread != nil && unread.Life == p.life && unread.Awaited && p.inbox.Misses < maxMisses {
		return passed, p.inbox.Misses + 1, dropped
	}
	// The handler has declined the signals that it began with, and so would one successor after another.
	return passed[min(p.inbox.Initial, uint64(len(passed))):], 0, dropped || p.inbox.Initial > 0
}

// isSubmitted reports whether a signal of the process is from [SignalOrRegister].
func (p *process) isSubmitted(e *event) bool {
	return p.inbox != nil && strings.HasPrefix(e.ReplayKey, rules.SubmittedKey)
}

func (p *process) hasReadSubmitted(unread *UnreadSignals) bool {
	for e := range p.signalsAndAnswers() {
		if p.isSubmitted(e) && !unread.has(p, e) {
			return true
		}
	}
	return false
}

// successorID returns an unused ID that begins with that of a call.
func (s *state) successorID(callID string) string {
	for n := s.Revision; ; n++ {
		suffix := "-next-" + strconv.FormatUint(n, 10)
		id := rules.CutText(callID, registry.MaxIDBytes-len(suffix)) + suffix
		if _, taken := s.processes.Get(id); !taken && !s.merges.has(id) {
			return id
		}
	}
}
