package fsm

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file ends permits, and charges the runs of steps. See spec 13.5.

// Settlement is what a journal entry says about a run of a step.
type Settlement struct {
	Path string `codec:"1,omitempty,format=4"`
	// Run is 0 if the entry ends no permit.
	Run   uint64            `codec:"2,omitempty,format=4"`
	Usage []registry.Amount `codec:"3,omitempty,format=4"`
	// Outcome means that the step has its result or final failure, and Unused that it never started.
	Outcome bool       `codec:"4,omitempty,format=4"`
	Unused  bool       `codec:"5,omitempty,format=4"`
	Pause   *StepPause `codec:"6,omitempty,format=4"`
	// Suspended means that the job is about to be suspended inside the step.
	Suspended bool `codec:"7,omitempty,format=4"`
}

// Charge is what one run of a step has been charged, and the kind of its job.
type Charge struct {
	Kind    string
	Amounts []registry.Amount
}

// permitEvent is something that a command has done to a process. It takes effect after the command, so
// that a batch has nothing to roll back.
type permitEvent struct {
	processID string
	// fencing is the lease that has written settlement, or else the live lease that has ended, or 0.
	fencing    uint64
	settlement *Settlement
	// restricted means that the writer's token is restricted to kinds.
	restricted bool
	// finished marks the end of a job that has a budget of its own.
	finished bool
}

// noteSettlement is called when an append has stored its event.
func (s *state) noteSettlement(c *AppendEvent, command Command) {
	if c.Effect != nil && c.Effect.Settlement != nil && command.Fence != nil {
		s.permitEvents = append(s.permitEvents, permitEvent{
			processID: c.ProcessID, fencing: command.Fence.FencingToken, settlement: c.Effect.Settlement, restricted: s.tokenCaller(command).Restricted(),
		})
	}
}

// noteLeaseChange is called for each new version of an existing process.
func (s *state) noteLeaseChange(old, p *process) {
	if s.Format >= budgetControlFormat && !old.ended() && p.ended() && hasBudget(p.common) {
		s.permitEvents = append(s.permitEvents, permitEvent{processID: p.id, finished: true})
	}
	if old.lease == nil && old.ended() == p.ended() || !p.requiresHints && !p.awaitsPermits() {
		return
	}
	replaced := old.lease != nil && (p.lease == nil || p.fencing != old.fencing)
	if old.leased() && (replaced || !p.leased()) {
		s.permitEvents = append(s.permitEvents, permitEvent{processID: p.id, fencing: old.fencing})
	} else if replaced || old.ended() != p.ended() {
		s.permitEvents = append(s.permitEvents, permitEvent{processID: p.id})
	}
}

func (s *state) applyPermitEvents() {
	var finished []string
	// A settlement can cancel a job, which adds events.
	for i := 0; i < len(s.permitEvents); i++ {
		event := s.permitEvents[i]
		switch _, ok := s.processes.Get(event.processID); {
		case !ok:
		case event.finished:
			finished = append(finished, event.processID)
		case event.settlement != nil:
			s.settle(event)
		default:
			s.reviewLease(event.processID, event.fencing)
		}
	}
	s.permitEvents = nil
	for _, id := range finished { // now that all charges are known
		s.warnOfUnusedBudget(id)
	}
}

func (s *state) settle(event permitEvent) {
	settlement := event.settlement
	w := s.lines.permits.ofRun(event.processID, settlement.Path, event.fencing, settlement.Run)
	if settlement.Pause != nil {
		s.pauseForStep(event, w)
	}
	charge := settlement.Usage
	if w != nil {
		charge = s.endPermit(w, settlement)
	}
	s.charge(event.processID, charge)
	if old, _ := s.processes.Get(event.processID); old.lease != nil && old.fencing == event.fencing && settlement.Run > old.lease.SettledRun {
		p := *old
		p.lease = new(*old.lease)
		p.lease.SettledRun = settlement.Run
		s.put(old, &p)
	}
	if s.Format >= budgetControlFormat {
		s.reviewOverdrafts(event.processID, charge)
	}
}

// endPermit removes a permit that has been settled, and returns what is left to charge.
func (s *state) endPermit(w *permit, settlement *Settlement) (charge []registry.Amount) {
	charge = rules.Charge(w.Estimate, settlement.Usage)
	if settlement.Unused {
		charge = nil
	}
	switch w.State {
	case permitRunning:
		s.correctWindows(w, charge)
		if settlement.Suspended && !w.Once {
			charged := *w
			charged.Run, charged.Charged = 0, true
			s.lines.putPermit(w, &charged)
			return charge
		}
		s.detachInnerSteps(w)
	case permitCut: // the estimate has been charged, and stays so
		charge = rules.MergeAmounts(charge, w.Estimate, func(used, estimate uint64) uint64 { return max(used, estimate) })
		s.correctWindows(w, charge)
		charge = rules.MergeAmounts(charge, w.Estimate, func(used, estimate uint64) uint64 { return used - estimate })
	}
	if w.Once && w.started() && !settlement.Outcome && !settlement.Unused {
		// Nothing is left to charge, or to correct if the run is settled again.
		cut := w.as(permitCut)
		cut.Run = 0
		s.lines.putPermit(w, cut)
	} else {
		s.lines.putPermit(w, nil)
	}
	return charge
}

// endChargedRuns is called when a step asks again, because its worker has not suspended the job after all.
func (s *state) endChargedRuns(id, path string) {
	for _, w := range s.lines.permits.at(id, path) {
		if w.Charged && w.State == permitRunning {
			s.detachInnerSteps(w)
			s.lines.putPermit(w, nil)
		}
	}
}

// detachInnerSteps is called when a running step ends. The steps that outlive it get its lenders, and no
// longer need room for its estimate in their budgets.
func (s *state) detachInnerSteps(outer *permit) {
	for _, old := range s.lines.permits.under(outer.ProcessID, outer.Path+"/") {
		w := *old
		if w.Fencing == outer.Fencing && len(w.Outer) > 0 && !w.started() {
			w.Outer = s.lines.permits.estimateAround(old, outer)
		} else if !slices.Contains(old.Lenders, outer.Ticket) {
			continue
		}
		w.Lenders = slices.Clone(old.Lenders)
		for i, key := range w.LimitKeys {
			if at := slices.Index(outer.LimitKeys, key); at >= 0 && w.Lenders[i] == outer.Ticket {
				w.Lenders[i] = outer.Lenders[at]
			}
		}
		if w.Queue.Type == queueOfLane {
			w.Queue = w.lane()
		}
		s.lines.putPermit(old, &w)
	}
}

// estimateAround sums the estimates of the running steps around a permit, except for one that is ending.
func (t *permits) estimateAround(w, ending *permit) (sum []registry.Amount) {
	for _, outer := range t.around(w) {
		if outer.Ticket != ending.Ticket {
			sum = rules.AddAmounts(sum, outer.Estimate)
		}
	}
	return sum
}

// maxUsageUnits limits the units in the usage of a job.
const maxUsageUnits = 32

// charge adds amounts to the budgets of a process, to its usage, and to that of its attached ancestors.
func (s *state) charge(id string, amounts []registry.Amount) {
	amounts = slices.DeleteFunc(slices.Clone(amounts), func(a registry.Amount) bool { return a.Value == 0 })
	if len(amounts) == 0 {
		return
	}
	p, _ := s.processes.Get(id)
	s.charges = append(s.charges, Charge{p.common.Identity.Kind, amounts})
	for _, budgetID := range p.budgets {
		s.spend(budgetID, amounts)
	}
	s.addUsage(p, amounts, amounts)
	for depth := 0; p.attached() && depth < registry.MaxTreeDepth; depth++ {
		if p = s.linkedParent(p); p != nil {
			s.addUsage(p, nil, amounts)
		}
	}
}

func (s *state) addUsage(old *process, own, tree []registry.Amount) {
	p, runs := *old, old.runs()
	var usage registry.Usage
	if runs.Usage != nil {
		usage = *runs.Usage
	}
	room := maxUsageUnits - len(usage.Tree)
	fits := func(a registry.Amount) bool { return rules.HasUnit(usage.Tree, a.Unit) }
	for _, amount := range tree {
		if !fits(amount) && room == 0 {
			p.warn(fmt.Sprintf("the usage of the job omits some units, because it has %d already: report fewer distinct units", maxUsageUnits))
			continue
		}
		room -= one(!fits(amount))
		usage.Tree = rules.AddAmounts(usage.Tree, []registry.Amount{amount})
		if own != nil {
			usage.Own = rules.AddAmounts(usage.Own, []registry.Amount{amount})
		}
	}
	p.setUsage(&usage)
	s.put(old, &p)
}

func (p *process) setUsage(usage *registry.Usage) {
	runs := p.runs()
	p.bytes += usageSize(usage) - usageSize(runs.Usage)
	runs.Usage = usage
	p.setRuns(runs)
}

// usageSize estimates the bytes of a usage, which may be nil. It is part of recordSize, so it changes with a format only.
func usageSize(usage *registry.Usage) int {
	if usage == nil {
		return 0
	}
	return amountBytes * (1 + len(usage.Own) + len(usage.Tree))
}

const amountBytes = 48

// warn adds a warning that the process does not have yet.
func (p *process) warn(text string) {
	text = rules.CutText(text, registry.MaxWarningBytes)
	if runs := p.runs(); !slices.Contains(runs.Warnings, text) {
		p.setStepFacts(runs.FailingSteps, appendNewest(runs.Warnings, text, registry.MaxWarnings))
	}
}
