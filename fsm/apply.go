package fsm

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// maxLeaseAdvanceMs is the most lease time that one entry adds, so that an
// interruption lengthens leases instead of ending them. Spec A4.
const maxLeaseAdvanceMs = 2000

// Result is the answer to one command. The pointers are to shared, immutable
// values. A session keeps the fields that have numbers.
type Result struct {
	// Refusal tells why nothing was changed; nil when the command applied.
	Refusal *registry.Error `codec:"1,omitempty"`
	// LifeMismatch tells that the command was decided against another life of
	// its process: nothing was changed and the leader decides again.
	LifeMismatch bool `codec:"-"`
	Answered
	// Settled tells that SettleWrite took the place of the write.
	Settled bool `codec:"5,omitempty"`
	// Process is the process after the command, for commands that answer with a record:
	// Process.Record makes that if it is needed. Event is the stored or replayed event of
	// AppendEvent. A kept answer has Subject in their place.
	Process *process               `codec:"-"`
	Event   *registry.ProcessEvent `codec:"-"`
	Subject *subject               `codec:"6,omitempty"`
	// Lease is the lease acquired or renewed, or the live one of another
	// holder if Busy.
	Lease *registry.ProcessLease `codec:"7,omitempty"`
	Busy  bool                   `codec:"8,omitempty"`
	// Claims are the processes that claim-next handed out.
	Claims []Claim `codec:"9,omitempty"`
	// Batch are the results of a batch's operations.
	Batch []Result `codec:"10,omitempty"`
	// DeletedSession is the report of DeleteSessionProcessState.
	DeletedSession *registry.ProcessSessionDeleteReport `codec:"11,omitempty"`
	// Pruned is the result of one step of a prune.
	Pruned *PruneStep `codec:"12,omitempty"`
	// Bulk is the id of the bulk that was started or changed.
	Bulk uint64 `codec:"13,omitempty,format=2"`
	// RefusedEnds is the answer of FinishProcesses.
	RefusedEnds []registry.RefusedEnd `codec:"14,omitempty,format=2"`
}

// Answered is the position of the state after a command.
type Answered struct {
	// Again tells that a write of a session had been done before, and this is
	// the answer that it had then.
	Again       bool   `codec:"-"`
	Revision    uint64 `codec:"2,omitempty"`
	ClockMs     uint64 `codec:"3,omitempty"`
	LeaseTimeMs uint64 `codec:"4,omitempty"`
}

// answered returns the present position for an answer.
func (s *state) answered() Answered {
	return Answered{Revision: s.Revision, ClockMs: s.ClockMs, LeaseTimeMs: s.LeaseTimeMs}
}

// EntryResult is the answer to a whole entry.
type EntryResult struct {
	// Index is the log index of the entry.
	Index uint64
	// Refused tells that the term check refused the entry: no command of it
	// was applied and neither clock nor revision moved.
	Refused bool
	Results []Result
	// ClockMs, LeaseTimeMs and Revision are the state's after the entry.
	ClockMs     uint64
	LeaseTimeMs uint64
	Revision    uint64
	// Word is the word of the takeover under which the entry was applied, see History.
	Word uint64
	// Changes are the changes of processes, by revision ascending. Every revision that the
	// entry made has at least one.
	Changes []registry.ProcessChange
	// Milestones are the registrations and ends among them.
	Milestones []Milestone
	// Ready has a kind for each waiting claim that should be woken: a process of the kind became
	// ready, a key opened, or a claim left ready work.
	Ready []string
	// Founded tells that the entry gave the state its cluster id.
	Founded bool
	// GaveUp tells that the entry left revisions out, because lost writes may have had
	// them.
	GaveUp bool
	// Checkpoint is set when the entry asked for one: the state to hash.
	Checkpoint *Snapshot
}

// applyEntry applies one log entry. An error means that this replica cannot go
// on: index and kind are named, and the state was not changed.
func (s *state) applyEntry(index, term uint64, data []byte) (EntryResult, error) {
	e, err := DecodeEntry(data)
	if err != nil {
		return EntryResult{}, fmt.Errorf("log entry %d cannot be applied: %w", index, err)
	}
	takeover := isTakeover(e)
	refused := e.Term != term || (!takeover && s.TakeoverTerm != term)
	if !refused {
		if err := s.checkHistory(e.Commands); err != nil {
			return EntryResult{}, fmt.Errorf("log entry %d cannot be applied: %w", index, err)
		}
	}
	s.Index, s.Term = index, term
	if refused {
		return EntryResult{Index: index, Refused: true, ClockMs: s.ClockMs, LeaseTimeMs: s.LeaseTimeMs, Revision: s.Revision}, nil
	}
	s.lines.gained, s.lines.reviewed = nil, 0
	s.advanceClock(e.StampMs, takeover)
	s.passTime()
	s.lines.passTime(s.LeaseTimeMs)
	s.lines.reviewSome()
	s.endSessions()
	s.endTokens()
	s.changes = make([]registry.ProcessChange, 0, len(e.Commands))
	result := EntryResult{Index: index, Results: make([]Result, len(e.Commands))}
	clusterID, givenUp := s.ClusterID, s.GivenUp
	for i, command := range e.Commands {
		result.Results[i] = s.apply(command)
		if !result.Results[i].Again {
			result.Results[i].Answered = s.answered()
		}
		if command.Body.Kind() == KindCheckpoint {
			result.Checkpoint = &Snapshot{frozen: s.freeze()}
		}
	}
	result.Ready = s.lines.gained
	result.Founded, result.GaveUp = s.ClusterID != clusterID, s.GivenUp != givenUp
	result.Changes, s.changes = s.changes, nil
	result.Milestones = slices.Grow(result.Milestones, len(s.milestones))
	for _, p := range s.milestones {
		result.Milestones = append(result.Milestones, p.milestone())
	}
	s.milestones = slices.Delete(s.milestones, 0, len(s.milestones))
	result.ClockMs, result.LeaseTimeMs, result.Revision, result.Word = s.ClockMs, s.LeaseTimeMs, s.Revision, s.Word
	return result, nil
}

// isTakeover tells whether an entry is a takeover, which is always alone.
func isTakeover(e Entry) bool {
	return len(e.Commands) == 1 && e.Commands[0].Body.Kind() == KindTakeover
}

// advanceClock brings the entry's stamp into the state. Within a term the
// leader's stamps grow with the time that passed; between terms nobody knows
// how much did, so a takeover moves the clock but never lease time.
func (s *state) advanceClock(stampMs uint64, takeover bool) {
	if stampMs <= s.ClockMs {
		return
	}
	if !takeover {
		s.LeaseTimeMs += min(stampMs-s.ClockMs, maxLeaseAdvanceMs)
	}
	s.ClockMs = stampMs
}

// apply applies one command, in its session if it has one.
func (s *state) apply(c Command) Result {
	var result Result
	if refusal := s.checkCaller(c); refusal != nil {
		result.Refusal = refusal
	} else if c.Session != nil {
		result = s.applyInSession(c)
	} else {
		result = c.Body.apply(s, c)
	}
	if refusal := result.Refusal; refusal != nil && refusal.Message == "" {
		refusal.Message = s.textOf(c, refusal)
	}
	for _, end := range result.RefusedEnds {
		end.Refusal.Message = s.textOf(c, end.Refusal)
	}
	return result
}

// refuse answers with a refusal. Its text is made by textOf.
func refuse(code registry.Code, fields registry.Fields) Result {
	return Result{Refusal: &registry.Error{Code: code, Fields: fields}}
}

// overLimit is the refusal of a command after which a value would be over its limit.
func overLimit(code registry.Code, limit, value uint64, fields registry.Fields) *registry.Error {
	fields.Limit, fields.Value = &limit, &value
	return &registry.Error{Code: code, Fields: fields}
}
