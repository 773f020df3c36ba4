package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The bounds of one step of a prune, so that no entry takes long: how many processes it
// removes, and how many events and grants of theirs. Spec A10.
const (
	maxPrunedProcesses = 1000
	maxPrunedEvents    = 20_000
)

// SparingFormat is the first format in which a prune spares the jobs that other jobs need.
const SparingFormat uint32 = 8

// PruneTerminalProcesses is one bounded step of PruneTerminalProcesses, spec
// 5.31.
type PruneTerminalProcesses struct {
	CutoffMs uint64 `codec:"1,omitempty"`
}

func (*PruneTerminalProcesses) Kind() Kind { return KindPruneTerminalProcesses }

// PruneStep is what one step of a prune did.
type PruneStep struct {
	Processes uint64 `codec:"1,omitempty"`
	Events    uint64 `codec:"2,omitempty"`
	// CutoffMs is the cutoff of this step. The next step has to use the same.
	CutoffMs uint64 `codec:"3,omitempty"`
	// More is true if rows remain to be pruned.
	More bool `codec:"4,omitempty"`
	// Spared counts the selected jobs that another job still needs. Only the last step sets it.
	Spared uint64 `codec:"5,omitempty,format=8"`
}

// A cutoff in the future is brought down to the present time. Otherwise a prune would also
// remove the processes that end while it runs, and might never be done. A10.
func (c *PruneTerminalProcesses) apply(s *state, _ Command) Result {
	step := pruneStep{PruneStep: PruneStep{CutoffMs: min(c.CutoffMs, addClamped(s.ClockMs, 1, 0))}}
	if s.Format >= SparingFormat {
		step.selects = func(root *process) bool { return root.updatedAtMs < step.CutoffMs }
	}
	for step.takeOrphans(s) {
		p := step.nextRoot(s)
		if p == nil || !step.takeOrSpare(s, p) {
			break
		}
	}
	step.revisitSpared(s)
	return Result{Pruned: &step.PruneStep}
}

// pruneStep is a step in progress.
type pruneStep struct {
	PruneStep
	// removed counts events, grants, merged IDs and large values.
	removed int
	// reached is where nextRoot resumes, so that a step passes a retained root only once.
	reached moment
	// selects reports whether the prune covers a finished root. It is nil if the step spares no job.
	selects func(root *process) bool
	spared  []*process
}

// nextRoot returns the oldest root before the cutoff that may be removed, or nil.
func (t *pruneStep) nextRoot(s *state) (root *process) {
	s.ended.Ascend(t.reached, func(at moment) bool {
		if at.ms >= t.CutoffMs {
			return false
		}
		if p, _ := s.processes.Get(at.id); at != t.reached && !s.pinned(p) {
			root = p
		}
		t.reached = at
		return root == nil
	})
	return root
}

// takeOrphans removes the rest of the trees whose roots have been removed. The root goes first, so
// that no parent can be continued without some of its children.
func (t *pruneStep) takeOrphans(s *state) bool {
	for p := s.firstOrphan(); p != nil; p = s.firstOrphan() {
		if !t.take(s, p) {
			return false
		}
	}
	return true
}

// takeOrSpare is like take, but leaves a job whose outcome another job may still read. See spec 5.31.
func (t *pruneStep) takeOrSpare(s *state, p *process) bool {
	if t.selects != nil && rules.IsJob(p.common) && (s.queue.wokenBy[p.id] > 0 || s.retainingCause(p) != nil || s.reliedOn(p, t.selects)) {
		t.spared = append(t.spared, p)
		return true
	}
	return t.take(s, p)
}

// revisitSpared removes the spared jobs that only removed ones have needed, and counts the rest. It goes
// backward, because a job usually finishes after those that it needs.
func (t *pruneStep) revisitSpared(s *state) {
	for taken := uint64(0); taken < t.Processes && !t.More; {
		spared := t.spared
		taken, t.spared = t.Processes, nil
		for _, p := range slices.Backward(spared) {
			if !t.takeOrSpare(s, p) || !t.takeOrphans(s) {
				return
			}
		}
	}
	if !t.More {
		t.Spared = uint64(len(t.spared))
	}
}

// take removes a process that has ended. If the step has reached its bounds, it removes
// nothing, sets More and returns false.
func (t *pruneStep) take(s *state, p *process) bool {
	// A process is removed with all its events, and the first one whatever its size.
	if t.Processes == maxPrunedProcesses || t.Processes > 0 && t.removed+len(p.events) > maxPrunedEvents {
		t.More = true
		return false
	}
	if t.Processes == 0 {
		s.Revision++
	}
	s.noteChange(p, registry.ChangePruned, 0)
	// A process can have many grants and merged IDs, so they count as events do.
	t.removed += len(p.events) + s.remove(p)
	t.Processes++
	t.Events += uint64(len(p.events))
	return true
}

// PruneProcesses removes processes that the leader has chosen. It is one bounded
// step, and may be applied again as long as there is more. Spec A29.
type PruneProcesses struct {
	Processes []Prunable `codec:"1,omitempty"`
	// Outlived skips any process that the current retention rules still retain.
	Outlived bool `codec:"2,omitempty"`
	// WhenFull says that the leader needs room, so [registry.RetentionRule.WhenFullAfterMs] applies.
	WhenFull bool `codec:"3,omitempty,format=6"`
	// Spares skips any job that another job still needs.
	Spares bool `codec:"4,omitempty,format=8"`
}

// Prunable is a process as the leader saw it. It is skipped if it has changed since.
type Prunable struct {
	ProcessID string `codec:"1,omitempty"`
	Revision  uint64 `codec:"2,omitempty"`
}

func (*PruneProcesses) Kind() Kind { return KindPruneProcesses }

func (c *PruneProcesses) apply(s *state, _ Command) Result {
	var step pruneStep
	if c.Spares {
		step.selects = func(root *process) bool { return slices.Contains(c.Processes, Prunable{root.id, root.revision}) }
	}
	for _, seen := range c.Processes {
		p, ok := s.processes.Get(seen.ProcessID)
		if !ok || !p.ended() || p.attached() || p.revision != seen.Revision || c.Outlived && !s.outlived(p, c.WhenFull) {
			continue
		}
		if s.pinned(p) {
			continue
		}
		if !step.takeOrSpare(s, p) {
			break
		}
	}
	step.takeOrphans(s)
	step.revisitSpared(s)
	return Result{Pruned: &step.PruneStep}
}
