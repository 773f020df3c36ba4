package model

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const (
	signalType    = "work.signal"
	submittedKey  = "work.submitted:"
	answerKey     = "work.answer:"
	unreadWarning = "the job completed without reading all of its signals"
)

func isSignal(eventType, replayKey string) bool {
	return eventType == signalType && !strings.HasPrefix(replayKey, answerKey)
}

func (e Event) isSubmitted() bool { return strings.HasPrefix(e.ReplayKey, submittedKey) }

// entry is what spec 15 needs of a signal or of a journal entry.
type entry struct {
	Name, Kind, Signal string
	Ordinal            uint64
	Value              registry.JSON
}

func entryOf(e Event) (parsed entry) {
	_ = json.Unmarshal(e.Payload, &parsed) // any other payload is no entry
	return parsed
}

func hasEntry(log []Event, wanted func(entry) bool) bool {
	return slices.ContainsFunc(log, func(e Event) bool { return e.EventType == "work.step" && wanted(entryOf(e)) })
}

// openQuestions knows only questions that are closed by their answer.
func openQuestions(log []Event) (count uint64) {
	isOpen := func(question entry) bool {
		return question.Kind == "question" && !slices.ContainsFunc(log, func(e Event) bool { return e.ReplayKey == answerKey+string(question.Value) })
	}
	for i := range log {
		if hasEntry(log[i:i+1], isOpen) {
			count++
		}
	}
	return count
}

// Decide notes that the operations which follow were decided against the current state. See spec 15.
func (s *State) Decide() {
	s.Decided = map[uint64][]Event{}
	for _, p := range s.Processes {
		s.Decided[p.Life] = p.Events
	}
}

// decidedLog returns the events of a generation that the leader has seen.
func (s *State) decidedLog(p *Process) []Event {
	if s.Decided == nil {
		return p.Events
	}
	return s.Decided[p.Life]
}

func (s *State) unreadSignals(p *Process) (unread []Event) {
	log, ordinals := s.decidedLog(p), map[string]uint64{}
	for _, e := range p.Events {
		if !isSignal(e.EventType, e.ReplayKey) {
			continue
		}
		name := entryOf(e).Name
		ordinals[name]++
		reads := func(x entry) bool {
			return (x.Kind == "received" || x.Kind == "skipped") && x.Signal == name && x.Ordinal == ordinals[name]
		}
		if e.Sequence > uint64(len(log)) || !hasEntry(log, reads) {
			unread = append(unread, e)
		}
	}
	return unread
}

// carry appends signals of another generation or job.
func (p *Process) carry(signals []Event) {
	for _, e := range signals {
		e.ProcessID, e.Sequence = p.Registration.ID, uint64(len(p.Events))+1
		p.Events = append(p.Events, e)
	}
}

// refuseRetained rejects a signal under a request ID of an earlier generation. Its code is 0 for any other.
func (p *Process) refuseRetained(key string, hash [32]byte) Answer {
	retained, found := p.SignalIDs[key]
	if !found {
		return Answer{}
	}
	a := Answer{Code: registry.CodeAlreadyExists, Fields: registry.Fields{ProcessID: p.Registration.ID, ReplayKey: key}}
	if retained != hash {
		a.Code = registry.CodeReplayConflict
	}
	return a
}

// SignalOrRegister models spec 15.2.
type SignalOrRegister struct {
	Registration registry.ProcessRegistration
	Name         string
	Value        registry.JSON
}

// Successor is the registration that a job retains, with the hash of its call.
type Successor struct {
	Registration registry.ProcessRegistration
	Hash         string
}

func (op SignalOrRegister) step(s *State) Answer {
	signal, call := op.prepare(s)
	r := call.Registration
	if a, found := s.repeatRegistration(r, call.Hash); found { // 1
		return a
	}
	holder := s.Holder(r)
	if holder == nil && s.exceedsShare(&Process{Registration: r}) {
		return refuse(registry.CodeQuotaExceeded, r.ID)
	}
	if holder == nil { // 2
		return s.createWithSignals(call, r.ID, []Event{signal})
	}
	hash, known := holder.SignalIDs[signal.ReplayKey]
	if i := slices.IndexFunc(holder.Events, func(e Event) bool { return e.ReplayKey == signal.ReplayKey }); i >= 0 {
		hash, known = holder.Events[i].PayloadHash, true
	}
	switch id := holder.Registration.ID; {
	case known && hash == signal.PayloadHash: // 3
		return holder.recordAnswer()
	case known:
		return Answer{Code: registry.CodeReplayConflict, Fields: registry.Fields{ProcessID: id, ReplayKey: signal.ReplayKey}}
	case !holder.isUniqueUntilFinished(): // 4
		return refuse(registry.CodeInvalidArgument, id)
	case holder.isStopping():
		return refuse(registry.CodeBusy, id)
	}
	s.merge(holder, r, call.Hash) // 5
	holder.Successor = call
	signal.ProcessID, signal.Sequence = holder.Registration.ID, uint64(len(holder.Events))+1
	s.store(holder, signal)
	return holder.recordAnswer()
}

func (op SignalOrRegister) prepare(s *State) (Event, *Successor) {
	text := registry.JSON(fmt.Sprintf(`{"name":%q,"value":%s}`, op.Name, op.Value))
	payload, err := rules.CheckPayload("payload", signalType, text)
	if err != nil {
		panic(err)
	}
	signal := Event{PayloadHash: payload.Hash(), ProcessEvent: registry.ProcessEvent{
		EventType: signalType, Payload: text, ReplayKey: submittedKey + op.Registration.ID, OccurredAtMs: s.ClockMs,
	}}
	r, sum := completed(op.Registration)
	sum = sha256.Sum256(slices.Concat(sum[:], signal.PayloadHash[:], []byte(r.Unique.Key)))
	return signal, &Successor{r, hex.EncodeToString(sum[:])}
}

func (s *State) createWithSignals(call *Successor, id string, signals []Event) Answer {
	r := call.Registration
	r.ID = id
	a := s.create(r, call.Hash, false)
	p := s.Processes[id]
	p.Successor, p.InitialSignals = call, len(signals)
	p.carry(signals)
	return a
}

// submitted returns the signals of SignalOrRegister among events.
func submitted(events []Event) []Event {
	return slices.DeleteFunc(slices.Clone(events), func(e Event) bool { return !e.isSubmitted() })
}

// restartWarnings names the unread signals that a restart discards. See spec A32.
func (s *State) restartWarnings(p *Process) []string {
	var names []string
	for _, e := range s.unreadSignals(p) {
		if !e.isSubmitted() {
			names = append(names, entryOf(e).Name)
		}
	}
	if len(names) == 0 || !s.HasVersions {
		return nil
	}
	slices.Sort(names)
	return []string{fmt.Sprintf("a restart or continue has discarded unread signals: send them again if they still apply: %q", slices.Compact(names))}
}

// passSignals gives a job that has just completed its warning and its successor. See spec 15.2. No test
// reaches the limit on successors that miss their signals.
func (s *State) passSignals(p *Process) {
	log, unread := s.decidedLog(p), s.unreadSignals(p)
	listened := func(e Event) bool {
		return hasEntry(log, func(x entry) bool { return x.Kind == "listen" && x.Signal == entryOf(e).Name })
	}
	awaited := slices.ContainsFunc(unread, func(e Event) bool { return e.isSubmitted() && e.Sequence <= uint64(len(log)) && listened(e) })
	acted := p.Origin != 0 || hasEntry(log, func(x entry) bool { return x.Kind == "result" || x.Kind == "spawn" })
	readNone := len(submitted(unread)) == len(submitted(p.Events))
	var passed []Event
	var warns bool
	for _, e := range unread {
		switch {
		case !e.isSubmitted():
			warns = warns || e.Sequence > uint64(len(log)) || listened(e)
		case readNone && (acted || !awaited) && e.Sequence <= uint64(p.InitialSignals):
			warns = true
		default:
			passed = append(passed, e)
		}
	}
	if warnings := p.Runs.Warnings; warns && !slices.ContainsFunc(warnings, func(w string) bool { return strings.HasPrefix(w, unreadWarning) }) {
		p.Runs.Warnings = append(slices.Clone(warnings), unreadWarning)[max(0, len(warnings)-3):]
	}
	if len(passed) > 0 {
		p.Runs.Successor = fmt.Sprintf("%s-next-%d", p.Successor.Registration.ID, p.EndRevision-1)
		s.createWithSignals(p.Successor, p.Runs.Successor, passed)
	}
}
