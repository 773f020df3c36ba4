package fsm

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file reacts to usage that a budget could not prevent, because no step estimated it. See spec
// 13.3. Its texts and events are stored, so they change with a format only.

// budgetControlFormat is the first format in which budgets warn, cancel and record their raises.
const budgetControlFormat = 5

// budgetStopFormat is the first format in which a budget cancels by default.
const budgetStopFormat = 8

// maxQuotedIDBytes leaves room for the rest of a warning or a reason.
const maxQuotedIDBytes = 128

// reviewOverdrafts follows the charge of a settlement.
func (s *state) reviewOverdrafts(id string, charge []registry.Amount) {
	p, _ := s.processes.Get(id)
	for _, budgetID := range p.budgets {
		b := s.budgets.get(budgetID)
		unit := b.overdrawnUnit(charge)
		if unit == "" {
			continue
		}
		// The text has no amounts, so that further charges do not crowd out other warnings.
		reason := fmt.Sprintf("reported usage has overdrawn the %s budget of job `%s`", unit, rules.CutText(b.ProcessID, maxQuotedIDBytes))
		warning := reason + ": estimate that unit in every step that uses it, or raise the budget with `holdfast job budget`"
		s.warnJob(id, warning)
		if s.ownerOf(b) != nil {
			s.warnJob(b.ProcessID, warning)
		}
		// By default, a job survives its first overdraft, so that it can still return what it has paid for.
		if s.cancels(b) && (b.Cancel || b.wasOverdrawn(charge)) && !s.isCleanupChild(p) {
			s.cancelForBudget(s.ownerOf(b), reason)
			s.cancelForBudget(s.topUnder(b, id), reason)
		}
	}
}

// overdrawnUnit returns the first unit of a charge of which more than the total is spent, or "".
func (b *budget) overdrawnUnit(charge []registry.Amount) string {
	for _, total := range b.Total {
		if rules.AmountOf(charge, total.Unit) > 0 && rules.AmountOf(b.Spent, total.Unit) > total.Value {
			return total.Unit
		}
	}
	return ""
}

// wasOverdrawn reports whether a unit of the latest charge was overdrawn before that charge.
func (b *budget) wasOverdrawn(charge []registry.Amount) bool {
	return slices.ContainsFunc(b.Total, func(total registry.Amount) bool {
		charged := rules.AmountOf(charge, total.Unit)
		return charged > 0 && rules.AmountOf(b.Spent, total.Unit) > total.Value+charged
	})
}

// cancels reports whether overdrafts of a budget can cancel a job.
func (s *state) cancels(b *budget) bool { return b.Cancel || !b.Wait && s.Format >= budgetStopFormat }

// topUnder returns the highest job under a budget whose cancellation reaches the given one. That is the
// budget's owner, unless a detached child or a finished parent lies between them.
func (s *state) topUnder(b *budget, id string) *process {
	top, _ := s.processes.Get(id)
	for depth := 0; top.attached() && depth < registry.MaxTreeDepth; depth++ {
		parent := s.linkedParent(top)
		if parent == nil || parent.ended() || !slices.Contains(parent.budgets, b.ID) {
			break
		}
		top = parent
	}
	return top
}

// stopsForOverdraft reports whether a job is being canceled under an overdrawn budget that cancels. Its steps
// then wait: a denial could reach the worker before the cancellation, and fail the job without its cleanup.
func (s *state) stopsForOverdraft(id string) bool {
	p, _ := s.processes.Get(id)
	return slices.ContainsFunc(p.budgets, func(budgetID uint64) bool {
		b := s.budgets.get(budgetID)
		if !s.cancels(b) || b.overdrawnUnit(b.Spent) == "" {
			return false
		}
		top := s.topUnder(b, id)
		return top.cancellation() != nil || s.needsCancel(top)
	})
}

// cancelForBudget requests the cancellation of p, which may be nil. A command of the leader would come
// too late: a job with quick steps could finish first, or continue as new.
func (s *state) cancelForBudget(p *process, reason string) {
	if p == nil || p.ended() || p.cancellation() != nil || s.isCleanupChild(p) {
		return
	}
	// Only a child that is canceled for its parent resumes when that parent is continued.
	if !s.awaitsCancel(p) {
		s.requestCancel(cancelRequest(p.id, reason), registry.Cancellation{})
	}
}

// cancelRequest returns what the leader would prepare for a caller's request. A short reason in valid
// UTF-8 can always be encoded.
func cancelRequest(id, reason string) *AppendEvent {
	output := registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: reason}
	outputHash, _ := output.Hash()
	completion, _ := rules.CompletionRequest(id, output)
	end := &Ending{
		EventType: completion.EventType, Payload: completion.Payload, PayloadHash: payloadHashOf(completion), ReplayKey: completion.Replay.Key,
		Terminal: registry.EventTerminal{State: registry.StateCancelled, AwaitOutput: output}, OutputHash: outputHash[:],
	}
	request := registry.CancelRequest(id, &reason)
	return &AppendEvent{ProcessID: id, EventType: request.EventType, Payload: request.Payload, PayloadHash: payloadHashOf(request), Replay: request.Replay, End: end}
}

func payloadHashOf(request registry.ProcessEventAppendRequest) [32]byte {
	payload, _ := rules.CheckPayload("payload", request.EventType, request.Payload)
	return payload.Hash()
}

// warnOfUnusedBudget points out a likely typo in a unit, once a job has finished.
func (s *state) warnOfUnusedBudget(id string) {
	p, _ := s.processes.Get(id)
	b, usage := s.budgets.get(p.firstLife()), p.runs().Usage
	if b == nil || len(b.Spent) > 0 || usage == nil {
		return
	}
	s.warnJob(id, fmt.Sprintf("nothing was charged to the job's budget (%s), although its steps used other units (%s): check that the names of the units match",
		rules.DescribeAmounts(b.Total), rules.DescribeAmounts(usage.Tree)))
}

func (s *state) warnJob(id, text string) {
	old, _ := s.processes.Get(id)
	p := *old
	p.warn(text)
	s.put(old, &p)
}
