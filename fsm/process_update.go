package fsm

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The commands that change single fields of a record, without an event.

// RecordFirstStarted is the command for spec 5.18.
type RecordFirstStarted struct {
	ProcessID string                  `codec:"1,omitempty"`
	Started   registry.ProcessStarted `codec:"2"`
}

// SetExternalRef is the command for spec 5.3. Hash is the hash of the reference's canonical JSON.
type SetExternalRef struct {
	ProcessID string                      `codec:"1,omitempty"`
	Ref       registry.ProcessExternalRef `codec:"2"`
	Hash      [32]byte                    `codec:"3"`
}

// RequestProcessAbandon is the command for spec 5.19.
type RequestProcessAbandon struct {
	ProcessID string                  `codec:"1,omitempty"`
	Request   registry.AbandonRequest `codec:"2"`
	// End finishes the process if no worker is running it.
	End *Ending `codec:"3,omitempty"`
}

// SetProcessWait is the command for spec 5.20.
type SetProcessWait struct {
	ProcessID string             `codec:"1,omitempty"`
	Wait      registry.WaitState `codec:"2"`
}

// ClearProcessWait is the command for spec 5.21.
type ClearProcessWait struct {
	ProcessID string `codec:"1,omitempty"`
}

func (*RecordFirstStarted) Kind() Kind    { return KindRecordFirstStarted }
func (*SetExternalRef) Kind() Kind        { return KindSetExternalRef }
func (*RequestProcessAbandon) Kind() Kind { return KindRequestProcessAbandon }
func (*SetProcessWait) Kind() Kind        { return KindSetProcessWait }
func (*ClearProcessWait) Kind() Kind      { return KindClearProcessWait }

func (c *RecordFirstStarted) processes() []string    { return []string{c.ProcessID} }
func (c *SetExternalRef) processes() []string        { return []string{c.ProcessID} }
func (c *RequestProcessAbandon) processes() []string { return []string{c.ProcessID} }
func (c *SetProcessWait) processes() []string        { return []string{c.ProcessID} }
func (c *ClearProcessWait) processes() []string      { return []string{c.ProcessID} }

// update is the common part of these commands. It checks for NotFound and then Fenced, and
// calls change with a copy of the process. If change returns true, the copy is stored with
// the present time as updated_at.
func (s *state) update(c Command, processID string, kind registry.ChangeKind, fenceRequired bool, change func(p *process) (bool, *registry.Error)) Result {
	old, ok := s.processes.Get(processID)
	if !ok {
		return unknownProcess(processID)
	}
	if refusal := checkFence(c, old, fenceRequired); refusal != nil {
		return Result{Refusal: refusal}
	}
	p := *old
	changed, refusal := change(&p)
	if refusal != nil {
		return Result{Refusal: refusal}
	}
	if !changed {
		return Result{Process: old}
	}
	p.updatedAtMs = s.ClockMs
	p.revision = s.changed(&p, kind, 0)
	s.put(old, &p)
	return Result{Process: &p}
}

func (c *RecordFirstStarted) apply(s *state, command Command) Result {
	return s.update(command, c.ProcessID, registry.ChangeStarted, true, func(p *process) (bool, *registry.Error) {
		if p.firstStarted != nil {
			return false, nil
		}
		p.firstStarted = &c.Started
		return true, nil
	})
}

// The first reference stays, an equal one is a repeat.
func (c *SetExternalRef) apply(s *state, command Command) Result {
	return s.update(command, c.ProcessID, registry.ChangeExternalRef, false, func(p *process) (bool, *registry.Error) {
		switch {
		case p.externalRef == nil:
			p.externalRef = &storedRef{c.Ref, c.Hash[:]}
			p.bytes += len(c.Ref.Metadata)
			return true, nil
		case bytes.Equal(p.externalRef.hash, c.Hash[:]):
			return false, nil
		}
		return false, &registry.Error{Code: registry.CodeAlreadyExists, Fields: registry.Fields{
			ProcessID: c.ProcessID, Existing: refText(p.externalRef.ProcessExternalRef), New: refText(c.Ref),
		}}
	})
}

// maxShownMetadata is how much metadata of a reference an error shows: errors
// travel in the trailer of an answer, which has no room for a megabyte.
const maxShownMetadata = 1 << 10

// refText is the JSON form of a reference, without metadata that is too long.
func refText(ref registry.ProcessExternalRef) string {
	if len(ref.Metadata) > maxShownMetadata {
		ref.Metadata = nil
	}
	text, err := ref.MarshalJSON()
	if err != nil {
		return ref.Backend + " " + ref.ID
	}
	return string(text)
}

// The same request again is no error when it has ended the process.
func (c *RequestProcessAbandon) apply(s *state, command Command) Result {
	begin := s.Revision
	result := s.update(command, c.ProcessID, registry.ChangeAbandonRequested, false, func(p *process) (bool, *registry.Error) {
		stored := p.abandonRequest
		if p.ended() && (stored == nil || !sameRequest(stored, &c.Request)) {
			return false, alreadyTerminal(p)
		}
		if stored != nil {
			return false, nil
		}
		p.abandonRequest = &c.Request
		return true, nil
	})
	if result.Refusal == nil && c.End != nil {
		result.Process = s.endIdle(c.ProcessID, c.End, begin)
	}
	return result
}

func sameRequest(a, b *registry.AbandonRequest) bool {
	return a.RequestedBy == b.RequestedBy && a.RequestedAtMs == b.RequestedAtMs &&
		(a.Reason == nil) == (b.Reason == nil) && (a.Reason == nil || *a.Reason == *b.Reason)
}

// UpdateProcess is the command for UpdateProcess in spec A25.
type UpdateProcess struct {
	ProcessID string                  `codec:"1,omitempty"`
	Policy    *registry.ProcessPolicy `codec:"2,omitempty"`
	NotBefore *registry.Moment        `codec:"3,omitempty"`
	// EventTypes are added to the event types of the process. Declared is how many it had
	// when the leader compared them. Refusal is set if they cannot be added.
	EventTypes []registry.ProcessEventType `codec:"4,omitempty"`
	Declared   uint64                      `codec:"5,omitempty"`
	Refusal    *registry.Error             `codec:"6,omitempty"`
	LimitKeys  *registry.LimitKeys         `codec:"7,omitempty,format=2"`
	// Suspension excludes the other changes.
	Suspension *registry.SuspensionUpdate `codec:"8,omitempty,format=4"`
	Lenient    bool                       `codec:"9,omitempty,format=4"`
	IfPolicy   *registry.ProcessPolicy    `codec:"10,omitempty,format=4"`
}

// fieldIfPolicy marks the rejection of an update whose policy has changed.
const fieldIfPolicy = "if_policy"

func (*UpdateProcess) Kind() Kind { return KindUpdateProcess }

func (c *UpdateProcess) processes() []string { return []string{c.ProcessID} }

// check rejects a Refusal that no leader produces.
func (c *UpdateProcess) check() error {
	if c.Refusal == nil || c.Refusal.Code == registry.CodeAlreadyExists ||
		c.Refusal.Code == registry.CodeTooLarge && c.Refusal.Fields.Limit != nil && c.Refusal.Fields.Value != nil {
		return nil
	}
	return fmt.Errorf("an update cannot be rejected as %v before the log", c.Refusal.Code)
}

func (c *UpdateProcess) apply(s *state, command Command) Result {
	if p, ok := s.processes.Get(c.ProcessID); !checkLife(command, p) || ok && c.Declared > 0 && c.Declared != uint64(len(p.common.EventTypes)) {
		return Result{LifeMismatch: true}
	}
	return s.update(command, c.ProcessID, registry.ChangeUpdated, false, func(p *process) (bool, *registry.Error) {
		if c.Suspension != nil {
			return p.updateSuspension(c.Suspension), nil
		}
		if p.ended() {
			return false, alreadyTerminal(p)
		}
		if c.IfPolicy != nil && !rules.SamePolicy(c.IfPolicy, new(p.Registration().Policy)) {
			return false, refuse(registry.CodeReplayConflict, registry.Fields{ProcessID: p.id, Field: fieldIfPolicy}).Refusal
		}
		if c.Refusal != nil {
			refusal := *c.Refusal
			refusal.Fields.ProcessID = c.ProcessID
			return false, &refusal
		}
		registers := len(c.EventTypes) > 0 || c.Policy != nil || c.LimitKeys != nil
		if registers {
			s.amend(p, func(r *registry.ProcessRegistration) {
				r.EventTypes = slices.Concat(r.EventTypes, c.EventTypes)
				if c.Policy != nil {
					r.Policy = *c.Policy
				}
				if c.LimitKeys != nil {
					r.LimitKeys = c.LimitKeys.Keys
				}
			})
		}
		if c.Policy != nil {
			p.outOfTime = false
			s.checkTotal(p)
		}
		if c.NotBefore != nil {
			s.waitFor(p, *c.NotBefore)
			p.setLateCall(nil) // it would hide from the next attempt that an operator wants a retry
			p.lostLeases = min(p.lostLeases, suspectAfter-1)
		}
		if c.Lenient {
			runs := p.runs()
			runs.Lenient = true
			p.setRuns(runs)
		}
		if p.runs().Journal == registry.JournalTrace && (c.Lenient || c.NotBefore != nil) { // corrected code may now fit
			p.setJournal("", "")
		}
		return registers || c.NotBefore != nil || c.Lenient, nil
	})
}

// An equal wait is stored again, so that updated_at tells when it was last
// confirmed.
func (c *SetProcessWait) apply(s *state, command Command) Result {
	return s.update(command, c.ProcessID, registry.ChangeWait, true, func(p *process) (bool, *registry.Error) {
		if p.ended() {
			return false, alreadyTerminal(p)
		}
		p.wait = &c.Wait
		return true, nil
	})
}

// It changes updated_at even without a wait, and of ended processes too.
func (c *ClearProcessWait) apply(s *state, command Command) Result {
	return s.update(command, c.ProcessID, registry.ChangeWait, true, func(p *process) (bool, *registry.Error) {
		p.wait = nil
		return true, nil
	})
}
