package fsm

import "github.com/tidwall/btree"

// Beginning has the values of a new cluster that begins with the state of an old one.
type Beginning struct {
	ClusterID string
	Member    Member
	// First is the number at which revisions and fencing tokens go on.
	First uint64
	// ClockMs is the present time. If the clock of the state is ahead, it is set back to this.
	ClockMs uint64
	// FromBackup voids the tokens: some may have been revoked since.
	FromBackup bool
}

// Begin makes the state the first one of a new cluster, as if entry 1 of term 1 had
// left it so: without leases and sessions, since whoever held them did so in
// another cluster.
func (m *Machine) Begin(b Beginning) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.state
	s.Index, s.Term, s.TakeoverTerm, s.Proposer = 1, 1, 0, ""
	s.ClusterID, s.ClockMs = b.ClusterID, min(s.ClockMs, b.ClockMs)
	s.Revision, s.Fencing = b.First, b.First
	s.takeovers, s.Word, s.GivenUp = nil, 0, 0
	s.members = new(btree.Map[string, member])
	s.recordMember(b.Member)
	s.sessions = newSessions()
	if b.FromBackup {
		s.tokens = newTokens()
	}
	for _, lease := range s.lines.prunedLeases.Items() {
		s.lines.freeSlots(lease)
	}
	for _, old := range s.processes.Values() {
		if old.lease != nil {
			p := *old
			p.lease = nil
			s.put(old, &p)
		}
	}
}
