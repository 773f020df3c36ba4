package fsm

import (
	"bytes"
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// keptAnswer is the answer to one write of a session. It is kept encoded, for a
// retry that hardly ever comes.
type keptAnswer struct {
	Sequence uint64 `codec:"1,omitempty"`
	// Answer is an encoded answer.
	Answer []byte `codec:"2,omitempty"`
}

// answer is the stored form of a Result. Records and events are not in it: they are looked
// up again for a retry, which may well get a newer record.
type answer struct {
	Kind   Kind   `codec:"1,omitempty"`
	Result Result `codec:"2"`
}

// subject names the record of an answer, and with a sequence the event. WakeTarget is that
// of the record at the time of the answer: it may have been cleared since.
type subject struct {
	ProcessID  string                 `codec:"1,omitempty"`
	Life       uint64                 `codec:"2,omitempty"`
	Sequence   uint64                 `codec:"3,omitempty"`
	WakeTarget *registry.SessionScope `codec:"4,omitempty"`
}

// encodeAnswer encodes a result for keeping.
func (s *state) encodeAnswer(kind Kind, result *Result) []byte {
	s.scratch = appendMsgpack(s.scratch[:0], &answer{Kind: kind, Result: result.kept()})
	return bytes.Clone(s.scratch)
}

// kept returns the result as it is stored, with a subject in place of record and event.
func (r *Result) kept() Result {
	k := *r
	if p := r.Process; p != nil {
		k.Subject = &subject{ProcessID: p.id, Life: p.life, WakeTarget: p.wakeTarget}
		if r.Event != nil {
			k.Subject.Sequence = r.Event.Sequence
		}
	}
	k.Batch = make([]Result, len(r.Batch))
	for i := range r.Batch {
		k.Batch[i] = r.Batch[i].kept()
	}
	return k
}

// recall returns an answer again, to the same kind of command.
func (s *state) recall(kept keptAnswer, kind Kind) Result {
	var a answer
	if err := decodeMsgpack(kept.Answer, &a); err != nil {
		// It was encoded here or checked when it was restored.
		panic(fmt.Sprintf("decode a kept answer: %v", err))
	}
	if a.Kind != kind && kind != KindSettleWrite && !a.Result.Settled {
		return Result{Refusal: registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "session.sequence", Value: &kept.Sequence},
			"the sequence %d of the session belongs to a write of another sort: number every write anew", kept.Sequence)}
	}
	s.lookUp(&a.Result)
	return a.Result
}

// lookUp puts the records and events into an answer that is given again, as
// they are now.
func (s *state) lookUp(r *Result) {
	r.Again = true
	claims := r.Claims
	r.Claims = nil
	for _, claim := range claims {
		// Leases of processes that were pruned went with them.
		if p := s.inLife(claim.Lease.ProcessID, claim.Life); p != nil {
			claim.Process = p
			r.Claims = append(r.Claims, claim)
		}
	}
	for i := range r.Batch {
		s.lookUp(&r.Batch[i])
		// Of several lives that are gone, the first is named.
		if refusal := r.Batch[i].Refusal; refusal != nil && r.Refusal == nil {
			r.Refusal = refusal
		}
	}
	if r.Subject == nil {
		return
	}
	p := s.inLife(r.Subject.ProcessID, r.Subject.Life)
	if p == nil {
		r.Refusal = &registry.Error{
			Code: registry.CodeLifeEnded, Unknown: true, Fields: registry.Fields{ProcessID: r.Subject.ProcessID},
			Message: fmt.Sprintf("the write was done at revision %d, and process `%s` was pruned or went on twice since: there is no record to answer with", r.Revision, r.Subject.ProcessID),
		}
		return
	}
	r.Process = p
	if r.Subject.Sequence > 0 {
		r.Event = &p.events[r.Subject.Sequence-1].ProcessEvent
	}
}
