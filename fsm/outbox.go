package fsm

import (
	"errors"
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file keeps the outboxes and their leases. Changing them creates no revision. See spec 14.2 and
// ADR 0045.

// outbox is immutable.
type outbox struct {
	Name        string `codec:"1,omitempty"`
	DatabaseID  string `codec:"2,omitempty"`
	Description string `codec:"3,omitempty"`
	Holder      string `codec:"4,omitempty"`
	// The lease lasts for TTLMs from SeenMs. It can use the cluster clock, because only the fencing token
	// keeps relays apart.
	SeenMs       uint64                 `codec:"5,omitempty"`
	TTLMs        uint64                 `codec:"6,omitempty"`
	FencingToken uint64                 `codec:"7,omitempty"`
	Sequence     uint64                 `codec:"8,omitempty"`
	Receipts     []receipt              `codec:"9,omitempty"`
	Backlog      registry.OutboxBacklog `codec:"10"`
	Accepted     uint64                 `codec:"11,omitempty"`
}

func (o *outbox) leased(nowMs uint64) bool { return o.SeenMs <= nowMs && nowMs-o.SeenMs < o.TTLMs }

// unconfirmed counts the rows that the database would deliver a second time without their receipts.
func (o *outbox) unconfirmed() (count uint64) {
	for _, r := range o.Receipts {
		if !r.Delayed {
			count++
		}
	}
	return count
}

func (o *outbox) memory() int {
	if o == nil {
		return 0
	}
	bytes := 256 + len(o.Description) + len(o.Backlog.Problem)
	for _, r := range o.Receipts {
		bytes += 64 + len(r.RowID)
		if r.Refusal != nil {
			bytes += 512 + len(r.Refusal.Fields.Detail)
		}
	}
	return bytes
}

type outboxes struct {
	rows  orderedMap[string, *outbox]
	bytes int
}

func newOutboxes() outboxes { return outboxes{rows: newOrderedMap[string, *outbox]()} }

func (t *outboxes) put(o outbox) {
	old, _ := t.rows.Set(o.Name, &o)
	t.bytes += o.memory() - old.memory()
}

// dropLeases fences all relays, and keeps their receipts.
func (t *outboxes) dropLeases() {
	for _, old := range t.rows.Values() {
		o := *old
		o.TTLMs, o.FencingToken = 0, 0
		t.put(o)
	}
}

// AcquireOutbox is a command of spec 14.2.
type AcquireOutbox struct {
	Claim registry.OutboxClaim `codec:"1"`
}

// DropOutbox is a command of spec 14.2.
type DropOutbox struct {
	Name string `codec:"1,omitempty"`
}

func (*AcquireOutbox) Kind() Kind { return KindAcquireOutbox }
func (*DropOutbox) Kind() Kind    { return KindDropOutbox }

func (c *AcquireOutbox) outboxName() string { return c.Claim.Name }

func (c *AcquireOutbox) apply(s *state, _ Command) Result {
	claim := &c.Claim
	o := outbox{Name: claim.Name}
	old, exists := s.outboxes.rows.Get(claim.Name)
	if exists {
		o = *old
	}
	switch count := uint64(s.outboxes.rows.Len()) + 1; {
	case claim.ClusterID != "" && claim.ClusterID != s.ClusterID:
		return refuseOutbox(registry.CodeInvalidArgument, claim.Name)
	case !exists && count > registry.MaxOutboxes:
		return Result{Refusal: overLimit(registry.CodeTooLarge, registry.MaxOutboxes, count, registry.Fields{Field: "outboxes"})}
	case exists && o.DatabaseID != claim.DatabaseID && (!claim.Adopt || o.unconfirmed() > 0):
		return refuseOutbox(registry.CodeAlreadyExists, claim.Name)
	case o.leased(s.ClockMs) && o.Holder != claim.Holder:
		return refuseOutbox(registry.CodeBusy, claim.Name)
	}
	if former := s.outboxes.formerName(claim); former != "" {
		return refuse(registry.CodeAlreadyExists, registry.Fields{Field: fieldOutbox, Detail: claim.Name, Existing: former})
	}
	s.Fencing++
	o.DatabaseID, o.Description, o.Holder = claim.DatabaseID, claim.Description, claim.Holder
	o.SeenMs, o.TTLMs, o.FencingToken, o.Sequence = s.ClockMs, claim.TTLMs, s.Fencing, 0
	s.outboxes.put(o)
	return Result{Outbox: s.leaseOf(&o)}
}

// formerName returns the outbox from which a claim would take its database, if that has unconfirmed
// receipts. Under the new name, their rows would be delivered again.
func (t *outboxes) formerName(claim *registry.OutboxClaim) string {
	if !claim.Adopt {
		return ""
	}
	for _, o := range t.rows.Values() {
		if o.Name != claim.Name && o.DatabaseID == claim.DatabaseID && o.unconfirmed() > 0 {
			return o.Name
		}
	}
	return ""
}

func (s *state) leaseOf(o *outbox) *registry.OutboxLease {
	lease := &registry.OutboxLease{ClusterID: s.ClusterID, FencingToken: o.FencingToken}
	for _, r := range o.Receipts {
		lease.Receipts = append(lease.Receipts, s.explain(r))
	}
	return lease
}

func (c *DropOutbox) apply(s *state, _ Command) Result {
	o, exists := s.outboxes.rows.Get(c.Name)
	if exists && o.leased(s.ClockMs) {
		return refuseOutbox(registry.CodeBusy, c.Name)
	}
	s.outboxes.rows.Delete(c.Name)
	s.outboxes.bytes -= o.memory()
	return Result{}
}

const fieldOutbox = "outbox"

func refuseOutbox(code registry.Code, name string) Result {
	return refuse(code, registry.Fields{Field: fieldOutbox, Detail: name})
}

// textOfOutbox builds the message for a rejection by refuseOutbox.
func (s *state) textOfOutbox(code registry.Code, f *registry.Fields) string {
	name := f.Detail
	o, _ := s.outboxes.rows.Get(name)
	switch {
	case f.Existing != "":
		return fmt.Sprintf("the database may still have rows that were delivered through the outbox `%s`: run its relay under that name until it is idle, stop it, and try again", f.Existing)
	case code == registry.CodeInvalidArgument:
		return fmt.Sprintf("the database belongs to another cluster than this one, %s", s.ClusterID)
	case code == registry.CodePermissionDenied:
		return fmt.Sprintf("the caller's token does not name the outbox `%s`", name)
	case code == registry.CodeAlreadyExists && o != nil && o.unconfirmed() > 0:
		return fmt.Sprintf("the outbox `%s` belongs to another database, %s, and cannot be adopted while that may still have %d delivered rows: "+
			"let its relay finish, or use `holdfast outbox drop --force` if it will never be used again", name, o.Description, o.unconfirmed())
	case code == registry.CodeAlreadyExists && o != nil:
		return fmt.Sprintf("the outbox `%s` belongs to another database, %s", name, o.Description)
	case code == registry.CodeBusy && o != nil:
		return fmt.Sprintf("the lease of the outbox `%s` is held by the relay %s", name, o.Holder)
	}
	return fmt.Sprintf("the request for the outbox `%s` is outdated: acquire its lease again", name)
}

// Outboxes returns their status at a time, which matters only if it is ahead of the state's clock.
func (v View) Outboxes(nowMs uint64) []registry.Outbox {
	nowMs = max(nowMs, v.state.ClockMs)
	list := []registry.Outbox{}
	v.state.outboxes.rows.Scan(func(_ string, o *outbox) bool {
		status := registry.Outbox{Name: o.Name, Description: o.Description, IdleMs: addClamped(nowMs, 0, o.SeenMs), Backlog: o.Backlog, Accepted: o.Accepted, Unconfirmed: o.unconfirmed()}
		if o.leased(nowMs) {
			status.Holder = o.Holder
		}
		list = append(list, status)
		return true
	})
	return list
}

func (l *stateLoader) loadOutbox(payload []byte) error {
	var o outbox
	if err := decodeMsgpack(payload, &o); err != nil {
		return err
	}
	if last, _, _ := l.state.outboxes.rows.Max(); o.Name <= last {
		return errors.New("an outbox comes twice, or out of order")
	}
	l.state.outboxes.put(o)
	return nil
}
