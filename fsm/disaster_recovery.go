package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// recoveryAuthor is the name under which a recovery holds the jobs and the locks.
const recoveryAuthor = "holdfast recover"

// Beginning describes a new cluster that is seeded with an old cluster's state, for disaster
// recovery.
type Beginning struct {
	ClusterID string
	Member    Member
	// First is the value from which revisions and fencing tokens resume.
	First uint64
	// ClockMs is the current time. The state's clock is reset to it if it is ahead.
	ClockMs uint64
	// FromBackup deletes all tokens, because some may have been revoked since the backup.
	FromBackup bool
	// Version is the Holdfast version that raises the format.
	Version string
	// LeaseToken is that of the leases which keep the held locks taken.
	LeaseToken string
}

// Begin turns the state into the initial state of a new cluster, at index 1 of term 1. It drops the
// leases and client sessions of the old cluster, holds all jobs, and delays all locks.
func (m *Machine) Begin(b Beginning) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.state
	(&RaiseFormat{Format: NewestFormat, Version: b.Version}).apply(s, Command{})
	s.Index, s.Term, s.TakeoverTerm, s.Proposer = 1, 1, 0, ""
	s.ClusterID, s.ClockMs = b.ClusterID, min(s.ClockMs, b.ClockMs)
	s.Revision, s.Fencing = b.First, b.First
	s.LocksFromMs = s.LeaseTimeMs + lockDelayMs
	s.holdAll()
	s.takeovers, s.Word, s.GivenUp = nil, 0, 0
	s.remember(b.First) // see restoredFromMs
	s.members = newOrderedMap[string, member]()
	s.recordMember(b.Member)
	s.sessions = newSessions()
	s.archive.Holder, s.archive.LeaseEndMs = "", 0
	s.outboxes.dropLeases()
	for _, t := range s.tokens.rows.Values() {
		if b.FromBackup || t.Person {
			s.tokens.remove(t.ID)
		}
	}
	for _, upload := range s.values.uploads.Items() { // the store may lack its object
		expired := *upload
		expired.Secret, expired.By = "", ""
		s.values.replace(upload, &expired)
	}
	for _, lease := range s.lines.prunedLeases.Items() {
		s.dropLease(lease)
	}
	for _, old := range s.processes.Values() {
		if old.lease != nil {
			p := *old
			s.recoverLease(&p, b.LeaseToken)
			s.put(old, &p)
		}
	}
	s.applyPermitEvents()
	s.charges = nil
}

// holdAll pauses [rules.HoldKey], and gives that key to every process that can still run. Failed ones
// are included, because a bulk operation in the state may be about to continue them.
func (s *state) holdAll() {
	row := s.lines.row(registry.LimitTarget{Key: rules.HoldKey})
	row.PauseEndMs = 0
	row.Paused = &registry.Pause{By: registry.Author{Name: recoveryAuthor}, AtMs: s.ClockMs, Reason: "jobs may have run in the lost cluster"}
	s.lines.limits.Set(row) // even if the table is full
	for _, old := range s.processes.Values() {
		if old.succeeded() || old.lock {
			continue
		}
		p := new(*old)
		s.amend(p, func(r *registry.ProcessRegistration) { r.LimitKeys = rules.WithHold(r.LimitKeys) })
		if p.common.Disposition == registry.OwnerBound && p.firstStarted != nil && !p.ended() {
			// The owner may have finished the job before it exited, so its death is no reason for a sweep to abandon the job.
			p.firstStarted = new(*p.firstStarted)
			p.firstStarted.Owner.Liveness = registry.LeaseOwnerLiveness{}
		}
		if p.inbox != nil {
			held := *p.inbox
			held.Successor.Registration.LimitKeys = rules.WithHold(held.Successor.Registration.LimitKeys)
			p = p.withInbox(&held)
		}
		s.put(old, p)
	}
}

// Holds reports whether new processes must get [rules.HoldKey], because an operator has yet to lift the hold.
func (v View) Holds() bool {
	row := v.state.lines.row(registry.LimitTarget{Key: rules.HoldKey})
	return row.Paused != nil && row.PauseEndMs == 0
}

// awaitsOperator reports whether the leader must not abandon a job yet. The lost cluster may have completed
// the job, whose failure handler would then undo work that has succeeded.
func (v View) awaitsOperator(p *process) bool {
	return p.lostWhileNeeded() && v.Holds() && slices.Contains(p.limitKeys(), rules.HoldKey)
}

// recoveredAtMs returns when a recovered cluster elected its first leader, or 0 in another cluster.
func (s *state) recoveredAtMs() uint64 {
	if len(s.takeovers) < 2 || s.takeovers[0].Index != 1 {
		return 0
	}
	return s.takeovers[1].ClockMs
}

// restoredFromMs returns the time of the state with which a recovered cluster began, or 0 if that state had
// the process and its epoch. Only [Machine.Begin] puts index 1 into the history: a log's first entry is Raft's configuration.
func (s *state) restoredFromMs(p *process) uint64 {
	if len(s.takeovers) == 0 || s.takeovers[0].Index != 1 || max(p.firstLife(), p.epoch()) <= s.takeovers[0].Revision {
		return 0
	}
	return s.takeovers[0].ClockMs
}
