package fsm

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// maxLeaseAdvanceMs is the most that one entry can advance lease time, so that an outage extends
// leases instead of expiring them. See spec A4.
const maxLeaseAdvanceMs = 2000

// Result is the response to one command. Its pointers refer to shared, immutable values. A client
// session caches the fields that have numbered tags.
type Result struct {
	// Refusal is the error with which the command was rejected, or nil if it was applied.
	Refusal *registry.Error `codec:"1,omitempty"`
	// LifeMismatch means that the command was decided against another generation of its process.
	// Nothing was changed, and the leader decides again.
	LifeMismatch bool `codec:"-"`
	Answered
	// Settled means that [SettleWrite] took the place of the write.
	Settled bool `codec:"5,omitempty"`
	// Process is the process after the command, for commands that return a record; Process.Record
	// builds the record on demand. Event is the stored or replayed event of [AppendEvent]. A cached
	// response has Subject instead of both.
	Process *process               `codec:"-"`
	Event   *registry.ProcessEvent `codec:"-"`
	Subject *subject               `codec:"6,omitempty"`
	// Lease is the acquired or renewed lease or, if Busy is set, another holder's live lease.
	Lease *registry.ProcessLease `codec:"7,omitempty"`
	Busy  bool                   `codec:"8,omitempty"`
	// Claims lists the processes that [ClaimNextLease] leased.
	Claims []Claim `codec:"9,omitempty"`
	// Batch holds the results of a batch's operations.
	Batch []Result `codec:"10,omitempty"`
	// DeletedSession is the report of DeleteSessionProcessState.
	DeletedSession *registry.ProcessSessionDeleteReport `codec:"11,omitempty"`
	// Pruned is the result of one step of a prune.
	Pruned *PruneStep `codec:"12,omitempty"`
	// Bulk is the ID of the bulk operation that was started or changed.
	Bulk uint64 `codec:"13,omitempty,format=2"`
	// RefusedEnds is the result of [FinishProcesses] and [WriteStreams].
	RefusedEnds []registry.RefusedEnd `codec:"14,omitempty,format=2"`
	// Permits is the result of [AcquirePermits], which has no session.
	Permits []registry.PermitStatus `codec:"-"`
	// Outbox is the result of [AcquireOutbox] and [DeliverOutbox], which have no session either.
	Outbox *registry.OutboxLease `codec:"-"`
}

// Answered is the position of the state after a command.
type Answered struct {
	// Again means that this is the cached response to a retried write.
	Again       bool   `codec:"-"`
	Revision    uint64 `codec:"2,omitempty"`
	ClockMs     uint64 `codec:"3,omitempty"`
	LeaseTimeMs uint64 `codec:"4,omitempty"`
}

// answered returns the current position, for a response.
func (s *state) answered() Answered {
	return Answered{Revision: s.Revision, ClockMs: s.ClockMs, LeaseTimeMs: s.LeaseTimeMs}
}

// EntryResult is the result of applying a log entry.
type EntryResult struct {
	// Index is the log index of the entry.
	Index uint64
	// Refused means that the term check rejected the entry. None of its commands was applied, and
	// neither the clock nor the revision advanced.
	Refused bool
	Results []Result
	// ClockMs, LeaseTimeMs and Revision describe the state after the entry.
	ClockMs     uint64
	LeaseTimeMs uint64
	Revision    uint64
	// Word is the history ID under which the entry was applied; see [History].
	Word uint64
	// Changes lists the process changes in revision order, at least one per new revision.
	Changes []registry.ProcessChange
	// Milestones lists the registrations and completions among them.
	Milestones []Milestone
	// Holders lists the changes of holders that those who wait for a lease or observe locks need.
	Holders []HolderChange
	// Ready holds one kind per long-polling claim to wake, because a process became ready, a key
	// was unthrottled, or a claim left ready work behind. It also has the topics of jobs whose
	// steps have stopped waiting for permits.
	Ready []string
	// Streamed lists the processes whose output streams have grown.
	Streamed []string
	// Charges lists what steps have been charged.
	Charges []Charge
	// Founded means that the entry assigned the cluster ID.
	Founded bool
	// GaveUp means that the entry skipped revisions that lost writes may have used.
	GaveUp bool
	// Checkpoint is the state to hash, if the entry requested that.
	Checkpoint *Snapshot
}

// applyEntry applies one log entry in five phases: check the entry, advance the clock, expire what is
// due, apply the commands, and report the effects. Their order is part of the replicated behavior,
// because a log must lead to the same state whichever release replays it.
//
// An error is fatal for this replica. It names the index and kind, and leaves the state unchanged.
func (s *state) applyEntry(index, term uint64, data []byte) (EntryResult, error) {
	// 1. Check the entry. It takes effect only if Raft committed it in the term in which it was
	// decided, and not before that term's takeover. A deposed leader's entry is thus rejected.
	// An entry that cannot be decoded, or whose leader has another history, is fatal.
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
	// Each entry starts with no claims to wake, and with a full allowance for its reviews.
	s.lines.gained, s.lines.reviewed, s.lines.permits.reviewed = nil, 0, 0
	claimsWaited := s.trees.stopping.Len() > 0 // claims may have to wait for a pending cancellation

	// 2. Advance the clock and lease time by the leader's timestamp, which every replica has.
	s.advanceClock(e.StampMs, takeover)

	// 3. Expire what is due, and pass on the capacity that this frees, before any command sees the
	// state. Timers and reviews have an allowance per entry, and leave the rest to later entries.
	s.passTime()         // delays, timeouts and leases of processes
	s.passLimitTime()    // starts that leave a rate window, and leases of pruned processes
	s.endPauses()        // pauses that steps have put on limit keys
	s.lapseHolds()       // capacity held for a waiting step that no worker has come to run
	s.lines.reviewSome() // updates more sub-queues after a prefix's limit or pause has changed
	s.review()           // offers the free capacity to starving processes and waiting steps
	s.endSessions()      // client sessions
	s.endTokens()        // bearer tokens

	// 4. Apply the commands in order. A rejection does not stop the later commands. After each one,
	// review offers the freed capacity to its waiters, as far as the entry's allowance goes.
	s.changes = make([]registry.ProcessChange, 0, len(e.Commands))
	result := EntryResult{Index: index, Results: make([]Result, len(e.Commands))}
	clusterID, givenUp := s.ClusterID, s.GivenUp
	for i, command := range e.Commands {
		result.Results[i] = s.apply(command)
		s.review()
		if !result.Results[i].Again {
			result.Results[i].Answered = s.answered()
		}
		if command.Body.Kind() == KindCheckpoint {
			result.Checkpoint = &Snapshot{frozen: s.freeze()}
		}
	}

	// 5. Report the effects, from which the node wakes long-polling claims, notifies watches and
	// updates its statistics.
	if claimsWaited {
		s.resumeClaims()
	}
	result.Ready = s.lines.gained
	result.Streamed, s.streams.written = s.streams.written, nil
	result.Charges, s.charges = s.charges, nil
	result.Founded, result.GaveUp = s.ClusterID != clusterID, s.GivenUp != givenUp
	result.Changes, s.changes = s.changes, nil
	result.Holders, s.holderChanges = s.holderChanges, nil
	result.Milestones = slices.Grow(result.Milestones, len(s.milestones))
	for _, p := range s.milestones {
		result.Milestones = append(result.Milestones, p.milestone())
	}
	s.milestones = slices.Delete(s.milestones, 0, len(s.milestones))
	result.ClockMs, result.LeaseTimeMs, result.Revision, result.Word = s.ClockMs, s.LeaseTimeMs, s.Revision, s.Word
	return result, nil
}

// review passes on the capacity that a command or the time has freed: to the reservations of starving
// processes (reservation.go), and to the steps that wait for permits (permit_queue.go).
func (s *state) review() {
	s.reviewReservations()
	if len(s.permitEvents) == 0 && s.lines.permits.opened.Len() == 0 {
		return
	}
	// Each can free what the other is waiting for. What is left for permits stays opened.
	s.reviewPermits()
	s.reviewReservations()
}

// isTakeover reports whether an entry is a takeover, which is always the only command in its entry.
func isTakeover(e Entry) bool {
	return len(e.Commands) == 1 && e.Commands[0].Body.Kind() == KindTakeover
}

// advanceClock applies the entry's timestamp. Within a term, the leader's timestamps track elapsed
// time. Between terms the elapsed time is unknown, so a takeover advances the clock but never lease
// time.
func (s *state) advanceClock(stampMs uint64, takeover bool) {
	if !takeover {
		s.LeaseTimeMs = s.leaseTimeAt(stampMs)
	}
	s.ClockMs = max(s.ClockMs, stampMs)
}

// leaseTimeAt returns the lease time of the next entry, if that has this timestamp.
func (s *state) leaseTimeAt(stampMs uint64) uint64 {
	return s.LeaseTimeMs + min(addClamped(stampMs, 0, s.ClockMs), maxLeaseAdvanceMs)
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

// refuse returns a rejection. textOf adds its message later.
func refuse(code registry.Code, fields registry.Fields) Result {
	return Result{Refusal: &registry.Error{Code: code, Fields: fields}}
}

// overLimit returns the error for a command that would exceed a limit.
func overLimit(code registry.Code, limit, value uint64, fields registry.Fields) *registry.Error {
	fields.Limit, fields.Value = &limit, &value
	return &registry.Error{Code: code, Fields: fields}
}
