package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// DeliverOutbox is a command of spec 14.2.
type DeliverOutbox struct {
	Name         string                 `codec:"1,omitempty"`
	FencingToken uint64                 `codec:"2,omitempty"`
	Sequence     uint64                 `codec:"3,omitempty"`
	TTLMs        uint64                 `codec:"4,omitempty"`
	Rows         []OutboxRow            `codec:"5,omitempty"`
	Backlog      registry.OutboxBacklog `codec:"6"`
}

// OutboxRow has one of Submit, Similar, Signal and Refusal.
type OutboxRow struct {
	ID     string           `codec:"1,omitempty"`
	After  []uint64         `codec:"2,omitempty"`
	Submit *RegisterProcess `codec:"3,omitempty"`
	Signal *AppendEvent     `codec:"4,omitempty"`
	// Refusal comes from the leader, and has its message in the field Detail.
	Refusal *registry.Error `codec:"5,omitempty"`
	Queued  bool            `codec:"6,omitempty"`
	// Similar is short for Submit. [Machine.Encode] sets it.
	Similar *similarRegistration `codec:"7,omitempty"`
}

// receipt is the outcome of a row.
type receipt struct {
	RowID   string          `codec:"1,omitempty"`
	Refusal *registry.Error `codec:"2,omitempty"`
	Delayed bool            `codec:"3,omitempty"`
	// ByLeader means that Refusal is that of the row.
	ByLeader bool `codec:"4,omitempty"`
}

func (*DeliverOutbox) Kind() Kind { return KindDeliverOutbox }

func (c *DeliverOutbox) outboxName() string { return c.Name }

func (c *DeliverOutbox) check() error {
	var template *RegisterProcess
	for i, row := range c.Rows {
		if row.Submit == nil && row.Similar == nil && row.Signal == nil && row.Refusal == nil {
			return fmt.Errorf("row %d is empty", i)
		}
		if row.Submit == nil && row.Similar != nil && !row.Similar.fits(template) {
			return fmt.Errorf("row %d: %w", i, errNoTemplate)
		}
		template = cmp.Or(row.Submit, template)
		if slices.ContainsFunc(row.After, func(earlier uint64) bool { return earlier >= uint64(i) }) {
			return fmt.Errorf("row %d follows a row that does not precede it", i)
		}
	}
	return nil
}

func (c *DeliverOutbox) apply(s *state, command Command) Result {
	old, exists := s.outboxes.rows.Get(c.Name)
	// A request that the network has delayed may have rows whose receipts are gone.
	if !exists || c.FencingToken == 0 || c.FencingToken != old.FencingToken || c.Sequence < old.Sequence {
		return refuseOutbox(registry.CodeFenced, c.Name)
	}
	o := *old
	o.SeenMs, o.TTLMs, o.Backlog = s.ClockMs, c.TTLMs, c.Backlog
	if c.Sequence > o.Sequence {
		o.Sequence, o.Receipts = c.Sequence, nil
		var template *RegisterProcess
		for _, row := range c.Rows {
			template = cmp.Or(row.Submit, template)
			if row.Submit == nil && row.Similar != nil {
				row.Submit = row.Similar.expand(template)
			}
			r := s.deliver(&row, o.Receipts, command.Caller)
			o.Receipts = append(o.Receipts, r)
			if r.Refusal == nil && !r.Delayed {
				o.Accepted++
			}
		}
	}
	s.outboxes.put(o)
	return Result{Outbox: s.leaseOf(&o)}
}

func (s *state) deliver(row *OutboxRow, earlier []receipt, caller *Caller) receipt {
	r := receipt{RowID: row.ID}
	switch {
	case slices.ContainsFunc(row.After, func(i uint64) bool { return earlier[i].Delayed }):
		r.Delayed = true
		return r
	case row.Refusal != nil:
		r.Refusal, r.ByLeader = row.Refusal, true
	case row.Submit != nil && row.Queued && s.wouldCreate(&row.Submit.Registration):
		r.Delayed = true
		return r
	case row.Submit != nil:
		r.Refusal = s.submitRow(row.Submit, caller)
	default:
		r.Refusal = s.signalRow(*row.Signal, caller)
	}
	if r.Refusal != nil {
		r.Delayed = r.Refusal.Code == registry.CodeQuotaExceeded || r.Refusal.Code == registry.CodeOverloaded || rules.UploadExpired(r.Refusal)
	}
	return r
}

// wouldCreate reports whether a registration is neither a repeat, a conflict nor a merge.
func (s *state) wouldCreate(r *registry.ProcessRegistration) bool {
	p, _ := s.registered(r)
	return p == nil && (!rules.Merges(r) || s.holderOf(mergeName(r.Identity.Kind, r.Unique, r.Debounce)) == nil)
}

func (s *state) submitRow(body *RegisterProcess, caller *Caller) *registry.Error {
	command := Command{Caller: caller, Body: body}
	if refusal := s.checkCaller(command); refusal != nil {
		return refusal
	}
	refusal := body.apply(s, command).Refusal
	if refusal != nil && refusal.Code == registry.CodeAlreadyExists && s.hasSameJob(&body.Registration) {
		return nil
	}
	return refusal
}

// hasSameJob reports whether the process with a job's ID differs from it only in its options.
func (s *state) hasSameJob(job *registry.ProcessRegistration) bool {
	p, ok := s.processes.Get(job.ID)
	if !ok || job.Input.Kind != registry.InputExternal {
		return false
	}
	stored := p.Registration()
	return stored.Identity.Kind == job.Identity.Kind && stored.Disposition == job.Disposition &&
		stored.Input.Kind == job.Input.Kind && registry.EqualJSON(stored.Input.Metadata, job.Input.Metadata)
}

// signalRow does not depend on a decision against the state, because an earlier row may submit its job.
func (s *state) signalRow(body AppendEvent, caller *Caller) *registry.Error {
	command := Command{Caller: caller, Body: &body}
	// As in GetProcess, a caller learns nothing about a holder that it may not use.
	if id := (View{state: s}).ResolveID(body.ProcessID); s.callerMayUse(command, id) {
		body.ProcessID = id
	}
	if refusal := s.checkCaller(command); refusal != nil {
		return refusal
	}
	switch p, ok := s.processes.Get(body.ProcessID); {
	case !ok:
		return notFound(body.ProcessID)
	case p.ended():
		return alreadyTerminal(p)
	case !slices.ContainsFunc(p.common.EventTypes, isSignalOfJob):
		return &registry.Error{Code: registry.CodeUndeclaredEvent, Fields: registry.Fields{ProcessID: p.id, EventType: rules.EventSignal}}
	}
	return body.apply(s, command).Refusal
}

// isSignalOfJob reports whether a type is declared as jobs declare it, so that it accepts any payload.
func isSignalOfJob(t registry.ProcessEventType) bool {
	return t.Name == rules.EventSignal && bytes.Equal(t.PayloadSchema, []byte("{}")) && t.Semantics.Terminal == nil && t.Semantics.Wake == nil
}

// ResolveID returns the ID of the process that a registration was merged into, unless a process has
// the ID itself.
func (v View) ResolveID(id string) string {
	if _, exists := v.state.processes.Get(id); exists {
		return id
	}
	return cmp.Or(v.MergedInto(id), id)
}

// explain adds the message to a receipt.
func (s *state) explain(r receipt) registry.OutboxReceipt {
	explained := registry.OutboxReceipt{RowID: r.RowID, Delayed: r.Delayed}
	if r.Refusal == nil {
		return explained
	}
	refusal := &registry.Error{Code: r.Refusal.Code, Fields: r.Refusal.Fields}
	switch id := refusal.Fields.ProcessID; {
	case r.ByLeader:
		refusal.Message = refusal.Fields.Detail
	case refusal.Code == registry.CodeAlreadyExists:
		refusal.Message = fmt.Sprintf("a different job was submitted with the ID `%s`: use another ID", id)
	case refusal.Code == registry.CodeTerminal:
		refusal.Message = fmt.Sprintf("job `%s` is %s: a finished job cannot receive signals", id, refusal.Fields.State)
	default:
		refusal.Message = cmp.Or(s.textOf(Command{Body: new(DeliverOutbox)}, refusal), refusal.Code.String())
	}
	explained.Error = refusal
	return explained
}

// Event returns the event of a process that has a replay key, or nil.
func (v View) Event(processID, replayKey string) *registry.ProcessEvent {
	if p, ok := v.state.processes.Get(processID); ok {
		if e := p.withKey(replayKey); e != nil {
			return &e.ProcessEvent
		}
	}
	return nil
}
