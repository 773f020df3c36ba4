package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// Park releases a lease and suspends the process until a condition is met. See spec A25.
type Park struct {
	ProcessID  string           `codec:"1,omitempty"`
	LeaseToken string           `codec:"2,omitempty"`
	Parking    registry.Parking `codec:"3"`
}

func (*Park) Kind() Kind { return KindPark }

func (c *Park) processes() []string {
	if c.Parking.ProcessID != "" {
		return []string{c.ProcessID, c.Parking.ProcessID}
	}
	return []string{c.ProcessID}
}

func (c *Park) apply(s *state, _ Command) Result {
	old := s.heldUnder(c.ProcessID, c.LeaseToken)
	if old == nil {
		return Result{}
	}
	p := *old
	if !p.ended() {
		if refusal := s.park(&p, c.Parking); refusal != nil {
			return Result{Refusal: refusal}
		}
	}
	p.keepLosses()
	// An attempt that suspends the process has not failed, however long it took.
	s.endLease(&p, nil)
	s.clearLease(&p)
	s.changed(&p, registry.ChangeLease, 0)
	s.put(old, &p)
	return Result{}
}

// park suspends a process, unless one of its conditions is already met.
func (s *state) park(p *process, parking registry.Parking) *registry.Error {
	if p.common.Disposition == registry.OwnerBound && p.firstStarted != nil {
		return &registry.Error{Code: registry.CodeInvalidArgument, Fields: registry.Fields{ProcessID: p.id, Field: "disposition"}}
	}
	come, ended := p.hasSignal(parking), false
	if id := parking.ProcessID; id != "" {
		awaited, ok := s.processes.Get(id)
		if !ok {
			return notFound(id)
		}
		if awaiting := s.queue.awaited[id]; awaiting != nil && awaiting.Len() >= registry.MaxParkedOnProcess {
			return overLimit(registry.CodeTooLarge, registry.MaxParkedOnProcess, uint64(awaiting.Len())+1, registry.Fields{Field: "parked", ProcessID: id})
		}
		ended = awaited.ended()
	}
	met, refusal := s.checkChildWaits(p, parking.Children)
	if refusal != nil {
		return refusal
	}
	s.waitFor(p, parking.Until)
	p.wokenBy = nil
	p.setLateCall(nil)
	if ended {
		s.wakeBy(p, parking.ProcessID)
		return nil
	}
	if come || met || parking.Until.AtMs > 0 && p.runs().NotBeforeMs == 0 {
		p.wake()
		return nil
	}
	// The record stores the time as not_before_ms instead.
	parking.Until = registry.Moment{}
	parking.Children, _ = s.withoutFinished(p.id, parking.Children)
	runs := p.runs()
	runs.Parked = &parking
	p.setRuns(runs)
	if parking.Provisional {
		p.setFallback(addClamped(s.LeaseTimeMs, fallbackWakeMs, 0))
	}
	return nil
}

// hasSignal reports whether an event that the process would wait for has already arrived. A
// cancellation request always counts, because the worker has not seen it yet.
func (p *process) hasSignal(parking registry.Parking) bool {
	signals := func(eventType string) bool {
		_, come := p.ofType(eventType, parking.AfterSequence)
		return come > 0
	}
	return signals(registry.EventCancelRequested) || slices.ContainsFunc(parking.EventTypes, signals)
}

// signals reports whether a new event is one that a suspended process waits for.
func (e *event) signals(parked *registry.Parking) bool {
	return e.Sequence > parked.AfterSequence && (e.EventType == registry.EventCancelRequested || slices.Contains(parked.EventTypes, e.EventType))
}

// wakeAwaiting resumes the processes that are suspended until process id finishes.
func (s *state) wakeAwaiting(id string) {
	awaiting := s.queue.awaited[id]
	if awaiting == nil {
		return
	}
	for _, waiter := range awaiting.Keys() {
		old, _ := s.processes.Get(waiter)
		p := *old
		s.wakeBy(&p, id)
		s.put(old, &p)
	}
}

// wakeBy resumes a process because the process that it awaited has finished.
func (s *state) wakeBy(p *process, ended string) {
	p.wake()
	if s.Format >= 2 {
		p.wokenBy = &ended
	}
}
