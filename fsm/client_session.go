package fsm

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// maxSessionsEnded limits how many expired sessions one entry removes, so that no entry takes long
// to apply. See spec A9.
const maxSessionsEnded = 64

// SessionID is the binary form of a session's id.
type SessionID [16]byte

// session is a client session, with the cached responses to its writes. Like a process, it is
// immutable and replaced whole.
type session struct {
	ID SessionID `codec:"1"`
	// Floor is the lowest sequence number whose response the client may still need. A write with a
	// lower one is rejected.
	Floor uint64 `codec:"2,omitempty"`
	// EndMs is on lease time.
	EndMs uint64 `codec:"3,omitempty"`
	// Owner is the caller that opened the session. No other caller receives its responses.
	Owner string `codec:"5,omitempty"`
	// answers are by sequence ascending; bytes is the length of them all.
	answers []keptAnswer
	bytes   uint64
	// freezes is the value of state.freezes when answers got an array of its own. While it is
	// the same, no frozen copy shares the array.
	freezes uint64
}

// sessionEnd orders sessions by when they end.
type sessionEnd struct {
	endMs uint64
	id    SessionID
}

// sessions is the table of client sessions with its indexes. A change of a session makes no
// revision, since it changes no process.
type sessions struct {
	rows orderedMap[string, *session]
	// all has all sessions, ofOwner the sessions of each caller.
	all     *sessionGroup
	ofOwner map[string]*sessionGroup
}

// sessionGroup has sessions by when they end, which is also the order of their
// last writes.
type sessionGroup struct {
	ends tree[sessionEnd]
	// unused has the sessions without a write.
	unused tree[sessionEnd]
	// bytes is the length of all kept answers.
	bytes uint64
}

func newSessions() sessions {
	return sessions{rows: newOrderedMap[string, *session](), all: newSessionGroup(), ofOwner: make(map[string]*sessionGroup)}
}

func newSessionGroup() *sessionGroup {
	return &sessionGroup{ends: newSessionEnds(), unused: newSessionEnds()}
}

func newSessionEnds() tree[sessionEnd] {
	return newTree(func(a, b sessionEnd) bool {
		if a.endMs != b.endMs {
			return a.endMs < b.endMs
		}
		return string(a.id[:]) < string(b.id[:])
	})
}

func (g *sessionGroup) add(row *session) {
	g.bytes += row.bytes
	g.ends.Set(sessionEnd{row.EndMs, row.ID})
	if !row.used() {
		g.unused.Set(sessionEnd{row.EndMs, row.ID})
	}
}

func (g *sessionGroup) remove(row *session) {
	g.bytes -= row.bytes
	g.ends.Delete(sessionEnd{row.EndMs, row.ID})
	g.unused.Delete(sessionEnd{row.EndMs, row.ID})
}

// used tells whether the session has answered a write.
func (r *session) used() bool { return r.Floor > 1 || len(r.answers) > 0 }

// put stores a new version of a session, or the first.
func (t *sessions) put(row *session) {
	owned := t.ofOwner[row.Owner]
	if owned == nil {
		owned = newSessionGroup()
		t.ofOwner[row.Owner] = owned
	}
	if old, replaced := t.rows.Set(string(row.ID[:]), row); replaced { // the owner stays the same
		if old.EndMs == row.EndMs && old.used() == row.used() { // as for most writes of one entry
			t.all.bytes += row.bytes - old.bytes
			owned.bytes += row.bytes - old.bytes
			return
		}
		t.all.remove(old)
		owned.remove(old)
	}
	t.all.add(row)
	owned.add(row)
}

func (t *sessions) remove(id SessionID) {
	old, ok := t.rows.Delete(string(id[:]))
	if !ok {
		return
	}
	t.all.remove(old)
	owned := t.ofOwner[old.Owner]
	owned.remove(old)
	if owned.ends.Len() == 0 {
		delete(t.ofOwner, old.Owner)
	}
}

// endSessions removes a bounded number of expired sessions. liveSession ignores the rest.
func (s *state) endSessions() {
	for range maxSessionsEnded {
		end, ok := s.sessions.all.ends.Min()
		if !ok || end.endMs > s.LeaseTimeMs {
			return
		}
		s.sessions.remove(end.id)
	}
}

// Answered reports whether a session's write already has a response.
func (v View) Answered(id SessionID, sequence uint64) bool {
	row, ok := v.state.liveSession(id)
	if !ok {
		return true // SessionExpired is one
	}
	_, kept := row.find(sequence)
	return kept || sequence < row.Floor
}

func (s *state) liveSession(id SessionID) (*session, bool) {
	row, ok := s.sessions.rows.Get(string(id[:]))
	return row, ok && row.EndMs > s.LeaseTimeMs
}

// OpenSession opens a client session with an ID that the leader generated. See spec A9.
type OpenSession struct {
	ID SessionID `codec:"1"`
}

// CloseSession closes a client session. See spec A9.
type CloseSession struct {
	ID SessionID `codec:"1"`
}

// SettleWrite resolves the outcome of the write whose request ID it carries. If that write was
// applied, it returns the cached response. Otherwise it takes the write's place, so that the write
// can never be applied. See spec A9.
type SettleWrite struct{}

func (*OpenSession) Kind() Kind  { return KindOpenSession }
func (*CloseSession) Kind() Kind { return KindCloseSession }
func (*SettleWrite) Kind() Kind  { return KindSettleWrite }

func (c *OpenSession) apply(s *state, command Command) Result {
	if _, ok := s.liveSession(c.ID); ok {
		return Result{}
	}
	if refusal := s.makeRoomForSession(command.Caller.name()); refusal != nil {
		return Result{Refusal: refusal}
	}
	s.sessions.put(&session{ID: c.ID, Floor: 1, EndMs: addClamped(s.LeaseTimeMs, registry.SessionTTLMs, 0), Owner: command.Caller.name()})
	return Result{}
}

// makeRoomForSession evicts a session if the caller or the cluster is at its session limit.
func (s *state) makeRoomForSession(owner string) *registry.Error {
	if owned := s.sessions.ofOwner[owner]; owner != "" && owned != nil {
		if refusal := s.makeRoom(owned, registry.MaxSessionsOfCaller); refusal != nil {
			return refusal
		}
	}
	return s.makeRoom(s.sessions.all, registry.MaxSessions)
}

// makeRoom evicts the oldest unused session, or else the one idle for longest, so a caller that
// only opens sessions evicts only its own. A session that wrote recently is never evicted, because
// its client may be about to retry.
func (s *state) makeRoom(group *sessionGroup, limit uint64) *registry.Error {
	count := uint64(group.ends.Len()) + 1
	if count <= limit {
		return nil
	}
	oldest, unused := group.unused.Min()
	if !unused {
		oldest, _ = group.ends.Min()
		if oldest.endMs > addClamped(s.LeaseTimeMs, registry.SessionTTLMs-registry.SessionKeptMs, 0) {
			return overloaded("sessions", limit, count)
		}
	}
	s.sessions.remove(oldest.id)
	return nil
}

func (c *CloseSession) apply(s *state, command Command) Result {
	if row, ok := s.liveSession(c.ID); ok && row.Owner == command.Caller.name() {
		s.sessions.remove(c.ID)
	}
	return Result{}
}

// apply takes the place of a write that was not applied. It runs only if there is no cached
// response.
func (*SettleWrite) apply(*state, Command) Result {
	result := refuse(registry.CodeSessionExpired, registry.Fields{})
	result.Settled = true
	return result
}

// applyInSession applies a session's write at most once. A retry receives the cached response. See
// spec A9.
func (s *state) applyInSession(c Command) Result {
	row, ok := s.liveSession(c.Session.ID)
	if !ok || row.Owner != c.Caller.name() {
		return sessionExpired("the client session is unknown or has expired, and nothing was applied: open a new one")
	}
	sequence := c.Session.Sequence
	if sequence < row.Floor {
		return sessionExpired("the response to this write was discarded because its sequence is below the session's floor: this attempt applied nothing")
	}
	if i, found := row.find(sequence); found {
		return s.recall(row.answers[i], c)
	}
	next := *row
	next.Floor = max(row.Floor, c.Session.Floor)
	wanted, _ := row.find(next.Floor)
	next.answers = row.answers[wanted:]
	for _, forgotten := range row.answers[:wanted] {
		next.bytes -= uint64(len(forgotten.Answer))
	}
	// Discard the responses below the new floor even if this write is rejected, or a full session
	// could never be emptied.
	if refusal := s.checkAnswers(row, &next); refusal != nil {
		s.sessions.put(&next)
		return Result{Refusal: refusal}
	}
	result := c.Body.apply(s, c)
	if !result.LifeMismatch {
		result.Answered = s.answered()
		next.keep(sequence, s.encodeAnswer(c, &result), s.freezes)
		next.EndMs = addClamped(s.LeaseTimeMs, registry.SessionTTLMs, 0)
	}
	s.sessions.put(&next)
	return result
}

// find returns where the answer to a sequence is, or would be.
func (r *session) find(sequence uint64) (int, bool) {
	return slices.BinarySearchFunc(r.answers, sequence, func(a keptAnswer, sequence uint64) int { return cmp.Compare(a.Sequence, sequence) })
}

// keep caches a response. Concurrent calls arrive in any order, so most responses are inserted
// before others. That happens in place, unless a frozen copy shares the array.
func (r *session) keep(sequence uint64, answer []byte, freezes uint64) {
	if r.freezes != freezes {
		r.answers, r.freezes = slices.Clone(r.answers), freezes
	}
	i, _ := r.find(sequence)
	r.answers = slices.Insert(r.answers, i, keptAnswer{sequence, answer})
	r.bytes += uint64(len(answer))
}

// checkAnswers rejects a write if there is no room to cache its response. It runs before the write
// is applied, so that every response is cached; the last one may exceed the session's limit. before
// is the stored session, and next its new version.
func (s *state) checkAnswers(before, next *session) *registry.Error {
	count := uint64(len(next.answers)) + 1
	total := s.sessions.all.bytes - before.bytes + next.bytes
	owned := s.sessions.ofOwner[before.Owner].bytes - before.bytes + next.bytes
	switch {
	case count > registry.MaxSessionAnswers:
		return overloaded("session.answers", registry.MaxSessionAnswers, count)
	case next.bytes >= registry.MaxSessionAnswerBytes:
		return overloaded("session.answer_bytes", registry.MaxSessionAnswerBytes, next.bytes)
	case before.Owner != "" && owned >= registry.MaxAnswerBytesOfCaller:
		return overloaded("answer_bytes", registry.MaxAnswerBytesOfCaller, owned)
	case total >= registry.MaxAnswerBytes:
		return overloaded("answer_bytes", registry.MaxAnswerBytes, total)
	}
	return nil
}

// overloadedRetryMs is when to try again after a bound of the sessions was
// met.
const overloadedRetryMs = 1000

func overloaded(field string, limit, value uint64) *registry.Error {
	return overLimit(registry.CodeOverloaded, limit, value, registry.Fields{Field: field, RetryAfterMs: new(uint64(overloadedRetryMs))})
}

// sessionExpired returns a rejection that is not cached.
func sessionExpired(text string) Result {
	return Result{Refusal: registry.Errorf(registry.CodeSessionExpired, registry.Fields{}, "%s", text)}
}
