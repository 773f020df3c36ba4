package fsm

import (
	"bytes"
	"fmt"
	"reflect"

	"github.com/holdfast-registry/holdfast/registry"
)

// keptAnswer is the cached response to one write in a client session. It stays encoded because
// retries are rare.
type keptAnswer struct {
	Sequence uint64 `codec:"1,omitempty"`
	// Answer is an encoded [answer].
	Answer []byte `codec:"2,omitempty"`
}

// answer is the stored form of a [Result]. It omits records and events, which are looked up again
// for a retry, so the retry may see a newer record.
type answer struct {
	Kind   Kind   `codec:"1,omitempty"`
	Result Result `codec:"2"`
	// Fingerprint identifies the arguments of the write; see fingerprintOf. It is 0 if the write
	// was proposed in an older format.
	Fingerprint uint32 `codec:"3,omitempty,format=3"`
}

// subject identifies the record in a response and, if Sequence is set, the event. WakeTarget is the
// record's wake target at the time of the response, because it may be cleared later.
type subject struct {
	ProcessID  string                 `codec:"1,omitempty"`
	Life       uint64                 `codec:"2,omitempty"`
	Sequence   uint64                 `codec:"3,omitempty"`
	WakeTarget *registry.SessionScope `codec:"4,omitempty"`
}

// encodeAnswer encodes a result for the response cache.
func (s *state) encodeAnswer(c Command, result *Result) []byte {
	if short := recordsAnswerOf(c, result); short != nil {
		s.scratch = appendMsgpack(s.scratch[:0], short)
	} else {
		s.scratch = appendMsgpack(s.scratch[:0], &answer{Kind: c.Body.Kind(), Result: result.kept(), Fingerprint: c.Session.fingerprint})
	}
	return bytes.Clone(s.scratch)
}

// recordsAnswer has the encoding of the [answer] to a batch that returns only records, as one of
// registrations does. It spares the encoder the many empty fields of each [Result].
type recordsAnswer struct {
	Kind   Kind `codec:"1,omitempty"`
	Result struct {
		Answered
		Batch []recordResult `codec:"10,omitempty"`
	} `codec:"2"`
	Fingerprint uint32 `codec:"3,omitempty"`
}

type recordResult struct {
	Answered
	Subject subject `codec:"6"`
}

// recordsAnswerOf returns nil for any other result.
func recordsAnswerOf(c Command, result *Result) *recordsAnswer {
	if len(result.Batch) == 0 {
		return nil
	}
	rest := *result
	rest.Batch, rest.Answered = nil, Answered{}
	restValue := reflect.ValueOf(&rest).Elem()
	if !restValue.IsZero() {
		return nil
	}
	a := &recordsAnswer{Kind: c.Body.Kind(), Fingerprint: c.Session.fingerprint}
	a.Result.Answered, a.Result.Batch = result.Answered, make([]recordResult, len(result.Batch))
	for i := range result.Batch {
		one := &result.Batch[i]
		rest = *one
		rest.Process, rest.Answered = nil, Answered{}
		if one.Process == nil || !restValue.IsZero() {
			return nil
		}
		a.Result.Batch[i] = recordResult{one.Answered, one.Process.subject()}
	}
	return a
}

func (p *process) subject() subject {
	return subject{ProcessID: p.id, Life: p.life, WakeTarget: p.wakeTarget}
}

// kept returns the result in its stored form, with a subject in place of the record and event.
func (r *Result) kept() Result {
	k := *r
	if p := r.Process; p != nil {
		k.Subject = new(p.subject())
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

// recall returns the cached response for a retry, which must be the same kind of command with the
// same arguments.
func (s *state) recall(kept keptAnswer, c Command) Result {
	var a answer
	if err := decodeMsgpack(kept.Answer, &a); err != nil {
		// The bytes were either encoded by this node or validated during restore.
		panic(fmt.Sprintf("decode a cached response: %v", err))
	}
	kind, fingerprint := c.Body.Kind(), c.Session.fingerprint
	differs := a.Kind != kind || a.Fingerprint != fingerprint && a.Fingerprint != 0 && fingerprint != 0
	if differs && kind != KindSettleWrite && !a.Result.Settled {
		return Result{Refusal: registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "session.sequence", Value: &kept.Sequence},
			"sequence %d of the client session was used for a different write: use a new sequence number for every write", kept.Sequence)}
	}
	s.lookUp(&a.Result)
	return a.Result
}

// lookUp fills a cached response with the current records and events.
func (s *state) lookUp(r *Result) {
	r.Again = true
	claims := r.Claims
	r.Claims = nil
	for _, claim := range claims {
		// Omit the leases of processes that have since been pruned.
		if p := s.inLife(claim.Lease.ProcessID, claim.Life); p != nil {
			claim.Process = p
			r.Claims = append(r.Claims, claim)
		}
	}
	for i := range r.Batch {
		s.lookUp(&r.Batch[i])
		// If several generations are gone, report the first.
		if refusal := r.Batch[i].Refusal; refusal != nil && r.Refusal == nil {
			r.Refusal = refusal
		}
	}
	if r.Subject == nil {
		return
	}
	p := s.inLife(r.Subject.ProcessID, r.Subject.Life)
	if r.Subject.Sequence == 0 {
		p = s.latestOf(r.Subject.ProcessID, r.Subject.Life)
	}
	if p == nil {
		r.Refusal = &registry.Error{
			Code: registry.CodeLifeEnded, Unknown: true, Fields: registry.Fields{ProcessID: r.Subject.ProcessID},
			Message: fmt.Sprintf("the write was applied at revision %d, but process `%s` has since been pruned or continued twice: there is no record to return", r.Revision, r.Subject.ProcessID),
		}
		return
	}
	r.Process = p
	if r.Subject.Sequence > 0 {
		r.Event = &p.events[r.Subject.Sequence-1].ProcessEvent
	}
}
