package model

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// Outboxes models spec 14.2 on top of a [State], which applies the rows. Its errors have only a code.
type Outboxes struct {
	State     *State
	ClusterID string
	byName    map[string]*outbox
}

type outbox struct {
	claim    registry.OutboxClaim
	token    uint64
	sequence uint64
	// seenMs and endMs are on the cluster clock.
	seenMs, endMs uint64
	receipts      []registry.OutboxReceipt
	backlog       registry.OutboxBacklog
	accepted      uint64
}

// Relay is the caller of an outbox call.
type Relay struct {
	Operator, Revoked bool
	// Outbox and Kinds are those of the token.
	Outbox string
	Kinds  []string
}

func (r Relay) check(name string) registry.Code {
	switch {
	case !r.Operator && r.Outbox != name:
		return registry.CodePermissionDenied
	case r.Revoked:
		return registry.CodeUnauthenticated
	}
	return 0
}

func (r Relay) mayUse(kind string) bool { return r.Kinds == nil || slices.Contains(r.Kinds, kind) }

// NewOutboxes returns a model without outboxes.
func NewOutboxes(s *State, clusterID string) *Outboxes {
	return &Outboxes{State: s, ClusterID: clusterID, byName: map[string]*outbox{}}
}

func (m *Outboxes) isLeased(o *outbox) bool { return o != nil && m.State.ClockMs < o.endMs }

func isFinal(r registry.OutboxReceipt) bool { return !r.Delayed }

// Acquire is AcquireOutbox.
func (m *Outboxes) Acquire(by Relay, claim registry.OutboxClaim) (none registry.OutboxLease, _ registry.Code) {
	if code := by.check(claim.Name); code != 0 {
		return none, code
	}
	o := cmp.Or(m.byName[claim.Name], &outbox{claim: claim})
	switch {
	case claim.ClusterID != "" && claim.ClusterID != m.ClusterID:
		return none, registry.CodeInvalidArgument
	case o.claim.DatabaseID != claim.DatabaseID && (!claim.Adopt || slices.ContainsFunc(o.receipts, isFinal)):
		return none, registry.CodeAlreadyExists
	case m.isLeased(o) && o.claim.Holder != claim.Holder:
		return none, registry.CodeBusy
	}
	for name, former := range m.byName {
		if claim.Adopt && name != claim.Name && former.claim.DatabaseID == claim.DatabaseID && slices.ContainsFunc(former.receipts, isFinal) {
			return none, registry.CodeAlreadyExists
		}
	}
	m.State.Fencing++
	o.claim, o.token, o.sequence = claim, m.State.Fencing, 0
	o.seenMs, o.endMs = m.State.ClockMs, m.State.ClockMs+claim.TTLMs
	m.byName[claim.Name] = o
	return registry.OutboxLease{ClusterID: m.ClusterID, FencingToken: o.token, Receipts: o.receipts}, 0
}

// Deliver is DeliverOutbox. applied reports whether the receipts are new.
func (m *Outboxes) Deliver(by Relay, d registry.OutboxDelivery) (_ []registry.OutboxReceipt, applied bool, _ registry.Code) {
	if code := by.check(d.Name); code != 0 {
		return nil, false, code
	}
	o := m.byName[d.Name]
	if o == nil || d.FencingToken != o.token || d.Sequence < o.sequence {
		return nil, false, registry.CodeFenced
	}
	o.seenMs, o.endMs, o.backlog = m.State.ClockMs, m.State.ClockMs+d.TTLMs, d.Backlog
	if d.Sequence == o.sequence {
		return o.receipts, false, 0
	}
	o.sequence, o.receipts = d.Sequence, nil
	for _, row := range d.Rows {
		receipt := registry.OutboxReceipt{RowID: row.ID}
		if slices.ContainsFunc(row.After, func(i uint64) bool { return o.receipts[i].Delayed }) || row.Queued && m.wouldCreate(row.Job) {
			receipt.Delayed = true
		} else if code := m.apply(by, row); code != 0 {
			receipt.Error, receipt.Delayed = &registry.Error{Code: code}, code == registry.CodeQuotaExceeded
		} else {
			o.accepted++
		}
		o.receipts = append(o.receipts, receipt)
	}
	return o.receipts, true, 0
}

// wouldCreate reports whether a job, which may be nil, is valid and neither a repeat, a conflict nor a merge.
func (m *Outboxes) wouldCreate(job *registry.ProcessRegistration) bool {
	if job == nil || job.ID == "" {
		return false
	}
	holder, _ := m.State.mergedInto(job.ID)
	wasMerged := holder != nil && (job.Unique != nil || job.Debounce != nil)
	return !wasMerged && m.State.Processes[job.ID] == nil && m.State.Holder(*job) == nil
}

func (m *Outboxes) apply(by Relay, row registry.OutboxRow) registry.Code {
	if row.Job == nil {
		return m.signal(by, row)
	}
	job := *row.Job
	switch {
	case job.ID == "":
		return registry.CodeInvalidArgument
	case !by.mayUse(job.Identity.Kind):
		return registry.CodePermissionDenied
	}
	code := m.State.Do(RegisterProcess{Registration: job}).Code
	if p := m.State.Processes[job.ID]; p != nil && code == registry.CodeAlreadyExists {
		stored := p.Registration
		if stored.Identity.Kind == job.Identity.Kind && stored.Disposition == job.Disposition && registry.EqualJSON(stored.Input.Metadata, job.Input.Metadata) {
			return 0
		}
	}
	return code
}

func (m *Outboxes) signal(by Relay, row registry.OutboxRow) registry.Code {
	p := m.State.Processes[row.JobID]
	if holder, _ := m.State.mergedInto(row.JobID); p == nil && holder != nil && by.mayUse(holder.Registration.Identity.Kind) {
		p = holder
	}
	switch {
	case row.Signal == "":
		return registry.CodeInvalidArgument
	case p == nil:
		return registry.CodeNotFound
	case !by.mayUse(p.Registration.Identity.Kind):
		return registry.CodePermissionDenied
	case p.State != registry.StateRunning:
		return registry.CodeTerminal
	}
	payload := fmt.Appendf(nil, `{"name":%q,"value":%s}`, row.Signal, row.Value)
	return m.State.Do(AppendEvent{ProcessID: p.Registration.ID, Request: registry.ProcessEventAppendRequest{EventType: "work.signal", Payload: payload}}).Code
}

// Drop is DropOutbox.
func (m *Outboxes) Drop(name string) registry.Code {
	if m.isLeased(m.byName[name]) {
		return registry.CodeBusy
	}
	delete(m.byName, name)
	return 0
}

// List is ListOutboxes.
func (m *Outboxes) List() []registry.Outbox {
	list := []registry.Outbox{}
	for _, name := range slices.Sorted(maps.Keys(m.byName)) {
		o := m.byName[name]
		status := registry.Outbox{Name: name, Description: o.claim.Description, IdleMs: m.State.ClockMs - o.seenMs, Backlog: o.backlog, Accepted: o.accepted}
		if m.isLeased(o) {
			status.Holder = o.claim.Holder
		}
		for _, receipt := range o.receipts {
			if isFinal(receipt) {
				status.Unconfirmed++
			}
		}
		list = append(list, status)
	}
	return list
}
