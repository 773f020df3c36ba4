package simtest

import (
	"context"
	"slices"
	"time"
)

const changeTimeout = 15 * time.Second

// replaceMember adds a node and removes another, and crashes the leader during one of the changes.
func (s *simulation) replaceMember(leader *member) {
	s.changingMembers.Store(true)
	defer s.changingMembers.Store(false)
	old := s.members[s.random.IntN(len(s.members))]
	added := s.newMember()
	s.start(added)
	crashes := s.random.IntN(3)
	s.changeMembers("add "+added.id, crashes == 0, func(ctx context.Context, leader *process) error {
		return leader.AddMember(ctx, added.id, addrOf(added.host), false)
	})
	s.awaitRecovery("adding " + added.id)
	old.removed.Store(true)
	s.changeMembers("remove "+old.id, crashes == 1, func(ctx context.Context, leader *process) error {
		return leader.RemoveMember(ctx, old.id, false)
	})
	s.retire(old)
}

// changeMembers repeats a membership change until it succeeds. It calls the leader directly, because
// a client's retry would wait for a mutex that the first try holds.
func (s *simulation) changeMembers(what string, crash bool, change func(context.Context, *process) error) {
	var err error
	changed := s.await(2*recoveryLimit, func() bool {
		s.startAll()
		leader := s.leader()
		if leader == nil {
			return false
		}
		if crash {
			crash = false
			defer leader.endpoint.Kill()
			time.AfterFunc(between(s.random, 0, 30*time.Millisecond), leader.endpoint.Kill)
		}
		ctx, cancel := context.WithTimeout(s.ctx, changeTimeout)
		defer cancel()
		err = change(ctx, leader.process)
		s.trace.printf("%s on %s: %v", what, leader.id, err)
		return err == nil
	})
	if !changed {
		s.abort("%s does not succeed: %v", what, err)
	}
}

// replacement is a pair of membership changes that a swarm tries in any order, and on any leader.
type replacement struct{ added, old *member }

// changeMembership asks the leader to add a new node or to remove the first victim, without waiting.
func (w *swarm) changeMembership(victim *member) (heal func()) {
	if w.replacement == nil {
		w.changingMembers.Store(true)
		victim.removed.Store(true)
		w.replacement = &replacement{added: w.newMember(), old: victim}
		w.start(w.replacement.added)
	}
	r, adds, force := w.replacement, w.random.IntN(2) == 0, w.random.IntN(2) == 0
	w.onLeader(func(leader *process) {
		ctx, cancel := context.WithTimeout(w.ctx, changeTimeout)
		defer cancel()
		if adds {
			w.trace.printf("add %s on %s: %v", r.added.id, leader.id, r.add(ctx, leader, force))
		} else {
			w.trace.printf("remove %s on %s: %v", r.old.id, leader.id, r.remove(ctx, leader, force))
		}
	})
	return nothing
}

func (r *replacement) add(ctx context.Context, leader *process, force bool) error {
	return leader.AddMember(ctx, r.added.id, addrOf(r.added.host), force)
}

func (r *replacement) remove(ctx context.Context, leader *process, force bool) error {
	return leader.RemoveMember(ctx, r.old.id, force)
}

// finishReplacement repeats both changes until they succeed.
func (w *swarm) finishReplacement() {
	defer w.changingMembers.Store(false)
	r := w.replacement
	w.changeMembers("add "+r.added.id, false, func(ctx context.Context, leader *process) error { return r.add(ctx, leader, false) })
	w.changeMembers("remove "+r.old.id, false, func(ctx context.Context, leader *process) error { return r.remove(ctx, leader, false) })
	w.retire(r.old)
	w.count("member-replaced")
}

// retire stops a node that has been removed, and frees its host.
func (s *simulation) retire(old *member) {
	s.crash(old)
	old.reconnectHost()
	s.members = slices.DeleteFunc(s.members, func(m *member) bool { return m == old })
}
