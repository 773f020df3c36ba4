package model

import (
	"maps"
	"reflect"

	"github.com/holdfast-registry/holdfast/registry"
)

// Session is a client session with the cached responses to its writes. See spec A9.
type Session struct {
	Floor uint64
	// EndMs is in lease time.
	EndMs   uint64
	Answers map[uint64]storedAnswer
}

type storedAnswer struct {
	op     Op
	answer Answer
}

// sessionMs is how long a session lasts after its last write.
const sessionMs = 15 * 60 * 1000

// session returns nil if the session is closed or has expired.
func (s *State) session(id string) *Session {
	if session := s.Sessions[id]; session != nil && session.EndMs > s.LeaseTimeMs {
		return session
	}
	return nil
}

func (session *Session) clone() *Session {
	row := *session
	row.Answers = maps.Clone(session.Answers)
	return &row
}

// OpenSession models spec A9. ID is the one that the implementation chose.
type OpenSession struct{ ID string }

func (op OpenSession) step(s *State) Answer {
	s.Sessions[op.ID] = &Session{Floor: 1, EndMs: s.LeaseTimeMs + sessionMs, Answers: map[uint64]storedAnswer{}}
	return Answer{Session: op.ID}
}

// CloseSession models spec A9.
type CloseSession struct{ ID string }

func (op CloseSession) step(s *State) Answer {
	delete(s.Sessions, op.ID)
	return Answer{}
}

// Stamped is a write in a client session (spec A9). The number of cached responses is unlimited.
type Stamped struct {
	Session         string
	Sequence, Floor uint64
	Op              Op
}

func (op Stamped) step(s *State) Answer {
	if a, ok := s.Admit(op); !ok {
		return a
	}
	answer := s.do(op.Op)
	answer.Revision = s.Revision
	session := s.session(op.Session)
	session.EndMs = s.LeaseTimeMs + sessionMs
	session.Answers[op.Sequence] = storedAnswer{op.Op, answer}
	if _, settles := op.Op.(SettleWrite); settles {
		return Answer{Outcome: &Outcome{}}
	}
	return answer
}

// Admit checks the request ID of a write. It returns true if the write is new, and the response
// otherwise.
func (s *State) Admit(op Stamped) (Answer, bool) {
	session := s.session(op.Session)
	if session == nil || op.Sequence < session.Floor {
		return Answer{Code: registry.CodeSessionExpired}, false
	}
	if known, ok := session.Answers[op.Sequence]; ok {
		return s.repeatAnswer(known, op.Op), false
	}
	session.Floor = max(session.Floor, op.Floor)
	maps.DeleteFunc(session.Answers, func(sequence uint64, _ storedAnswer) bool { return sequence < session.Floor })
	return Answer{}, true
}

// Answered reports whether the write is a repeat.
func (s *State) Answered(id string, sequence uint64) bool {
	session := s.session(id)
	if session == nil {
		return true
	}
	_, ok := session.Answers[sequence]
	return ok || sequence < session.Floor
}

// repeatAnswer returns the response to a retried write, or to the SettleWrite for it.
func (s *State) repeatAnswer(known storedAnswer, op Op) Answer {
	_, settled := known.op.(SettleWrite)
	_, settles := op.(SettleWrite)
	switch {
	case settles && settled:
		return Answer{Outcome: &Outcome{}, Again: true, Revision: known.answer.Revision}
	case settles:
		outcome := Outcome{Done: true, Refusal: known.answer.Code, Revision: known.answer.Revision}
		return Answer{Outcome: &outcome, Again: true, Revision: known.answer.Revision}
	case settled:
		return Answer{Code: registry.CodeSessionExpired, Again: true, Revision: known.answer.Revision}
	case reflect.TypeOf(op) != reflect.TypeOf(known.op):
		return Answer{Code: registry.CodeInvalidArgument}
	}
	a := s.refresh(known.op, known.answer)
	a.Again, a.Revision = true, known.answer.Revision
	return a
}

// refresh replaces the records in a response with the current ones.
func (s *State) refresh(op Op, a Answer) Answer {
	if batch, ok := op.(Batch); ok {
		answers := a.Batch
		a.Batch = nil
		for i, answer := range answers {
			answer = s.refresh(batch.Ops[i], answer)
			if answer.Code != 0 {
				return answer
			}
			a.Batch = append(a.Batch, answer)
		}
		return a
	}
	switch {
	case a.Record != nil:
		p := s.following(a.Record.ID, a.Record.Life)
		if p == nil {
			return refuse(registry.CodeLifeEnded, a.Record.ID)
		}
		a.Record = p.recordAnswer().Record
	case a.Event != nil:
		// The process was registered again after the first response.
		if s.lifeAt(a.Event.ProcessID, a.Revision) == nil {
			return refuse(registry.CodeLifeEnded, a.Event.ProcessID)
		}
	}
	var claims []registry.ClaimedProcess
	for _, c := range a.Claims {
		// The lease of a pruned process is gone too.
		if p := s.lifeAt(c.Record.ID, c.Record.Life); p != nil && p.Life == c.Record.Life {
			c.Record = *p.recordAnswer().Record
			claims = append(claims, c)
		}
	}
	a.Claims = claims
	return a
}

// SettleWrite is the Op of a Stamped that asks for the outcome of a write. If there is none, it
// takes the place of the write. See spec A9.
type SettleWrite struct{}

func (SettleWrite) step(*State) Answer { return Answer{} }

// Outcome is [registry.WriteOutcome] with the error code of the rejection.
type Outcome struct {
	Done     bool
	Refusal  registry.Code
	Revision uint64
}
