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
}

// noteSettlement is called when an append has stored its event.
func (s *state) noteSettlement(c *AppendEvent, command Command) {
	if c.Effect != nil && c.Effect.Settlement != nil && command.Fence != nil {
		s.permitEvents = append(s.permitEvents, permitEvent{c.ProcessID, command.Fence.FencingToken, c.Effect.Settlement, s.tokenCaller(command).Restricted()})
	}
}

// noteLeaseChange is called for each new version of an existing process.
func (s *state) noteLeaseChange(old, p *process) {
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
	events := s.permitEvents
	s.permitEvents = nil
	for _, event := range events {
		if _, ok := s.processes.Get(event.processID); !ok {
			continue
		}
		if event.settlement != nil {
			s.settle(event)
		} else {
			s.reviewLease(event.processID, event.fencing)
		}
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
		s.passOnLoans(w)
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

// passOnLoans gives the steps that outlive an outer step its lenders.
func (s *state) passOnLoans(outer *permit) {
	for _, old := range s.lines.permits.under(outer.ProcessID, outer.Path+"/") {
		if !slices.Contains(old.Lenders, outer.Ticket) {
			continue
		}
		w := *old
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

// reviewLease brings the permits of a process up to date with its lease and its state. ended is the
// fencing token of the live lease that has just ended, or 0.
func (s *state) reviewLease(id string, ended uint64) {
	p, _ := s.processes.Get(id)
	waits, ready := false, false
	for _, old := range s.lines.permits.under(id, "") {
		w := permitAfter(old, p, ended)
		if w != old {
			s.lines.putPermit(old, w)
		}
		if old.State == permitRunning && w != old {
			s.charge(id, old.Estimate)
		}
		if w != nil && w.Suspended && !w.started() {
			waits = true
			ready = ready || w.State != permitWaiting
		}
	}
	if ready || !waits {
		s.wakeForPermit(id)
	}
}

// permitAfter returns what becomes of a permit, which is the same one if nothing does, and nil if it is deleted.
func permitAfter(w *permit, p *process, ended uint64) *permit {
	ownLease := p.lease != nil && p.fencing == w.Fencing
	switch {
	case w.State == permitRunning && ownLease && p.leased():
		return w
	case w.started() && !ownLease && (!w.Once || p.succeeded()):
		return nil
	case w.State == permitRunning:
		return w.as(permitCut)
	case w.State == permitCut:
		return w
	case p.ended():
		return nil
	case ended == 0:
		return w
	case w.Fencing != ended && w.NestedSinceMs == 0: // an inner step may only have been waiting for its outer one
		return nil
	case w.Fencing != ended || !p.awaitsPermits():
		dormant := w.as(permitDormant)
		dormant.Suspended = false
		return dormant
	}
	suspended := *w
	suspended.Suspended = true
	return &suspended
}

// dropPermits deletes the permits of a process that is about to be deleted. It returns the keys of the
// slots that its running steps had, and how many rows there were.
func (s *state) dropPermits(id string) (slots []string, rows int) {
	all := s.lines.permits.under(id, "")
	for _, w := range all {
		if w.State != permitRunning {
			s.lines.putPermit(w, nil)
		}
	}
	for _, w := range all {
		if w.State != permitRunning {
			continue
		}
		s.lines.putPermit(w, nil)
		s.charge(id, w.Estimate)
		for i, key := range w.LimitKeys {
			if !s.lines.permits.borrows(w, i) {
				slots = append(slots, key)
			}
		}
	}
	return slots, len(all)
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
