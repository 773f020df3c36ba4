package fsm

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
}

// Begin turns the state into the initial state of a new cluster, at index 1 of term 1. It drops all
// leases and client sessions, because they belong to the old cluster.
func (m *Machine) Begin(b Beginning) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.state
	s.Index, s.Term, s.TakeoverTerm, s.Proposer = 1, 1, 0, ""
	s.ClusterID, s.ClockMs = b.ClusterID, min(s.ClockMs, b.ClockMs)
	s.Revision, s.Fencing = b.First, b.First
	s.takeovers, s.Word, s.GivenUp = nil, 0, 0
	s.members = newOrderedMap[string, member]()
	s.recordMember(b.Member)
	s.sessions = newSessions()
	s.archive.Holder, s.archive.LeaseEndMs = "", 0
	s.outboxes.dropLeases()
	if b.FromBackup {
		s.tokens = newTokens()
	}
	for _, lease := range s.lines.prunedLeases.Items() {
		s.dropLease(lease)
	}
	for _, old := range s.processes.Values() {
		if old.lease != nil {
			p := *old
			p.lease = nil
			s.put(old, &p)
		}
	}
	s.applyPermitEvents()
	s.charges = nil
}
