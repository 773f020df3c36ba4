package mutants

import (
	"time"

	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

// ofTrees returns the mutants of the rules for process trees. Spec A34 and 9.9.
func ofTrees() []Mutant {
	const (
		cancellation = "fsm/cancellation.go"
		applyCancels = `func (c *CancelChildren) apply(s *state, _ Command) Result {`
		forced       = `func (p *process) forced() bool {`
		orphaned     = `parent == nil || parent.outgrew(child)`
	)
	mutant := func(name, breaks, file, old, new string, broken ...check.Sentence) Mutant {
		return Mutant{Name: name, Breaks: breaks, Edits: []variant.Edit{{File: file, Old: old, New: new}}, Run: Run{"jobs", "none", 6 * time.Second, broken}}
	}
	restored := mutant("tree_snapshot", "a restored node does not know what is left to do in its trees",
		"fsm/snapshot_restore.go", `l.state.restoreTrees()`, ``, check.TreesSettle, check.TreesGoWhole, check.ReplicasAgree)
	restored.Run.Nemeses, restored.Run.Each = "snapshot,restart", 10*time.Second
	return []Mutant{
		mutant("claim_stopped", "a claim ignores a stopped parent",
			cancellation, `ok = !s.awaitsCancel(p)`, `ok = p != nil`, check.NothingStartsBelow),
		mutant("one_entry", "a cancellation stops after its first full log entry",
			cancellation, applyCancels, applyCancels+` if len(c.Requests) == 256 { defer func() { s.trees.stopping = newOrderedMap[uint64, struct{}]() }() }`, check.TreesSettle, check.NothingStartsBelow),
		mutant("one_level", "a cancellation does not reach grandchildren",
			cancellation, `return parent.stops(p) &&`, `return p.parent.Depth == 1 && parent.stops(p) &&`, check.NothingStartsBelow, check.NothingRunsOnBelow, check.TreesSettle),
		mutant("end_ignored", "the children of a completed or failed parent keep running",
			cancellation, `return parent.stop != nil &&`, `return parent.cancellation() != nil && parent.stop != nil &&`, check.NothingStartsBelow, check.NothingRunsOnBelow),
		mutant("force_lost", "a forced cancellation lets the children clean up",
			cancellation, forced, forced+` if true { return false }`+"\n", check.NothingStartsBelow),
		mutant("cleanup_canceled", "the children of a cleanup are canceled at once",
			cancellation, ` && !child.parent.Cleanup`, ``, check.OnlyStoppedAreCanceled),
		mutant("cleanup_skipped", "a suspended job is canceled without its cleanup",
			cancellation, `p.idle() && !cleansUp`, `p.idle()`, check.CleanupRuns),
		mutant("child_continued", "a bulk operation continues a child whatever its parent has done",
			"decide/continue_plan.go", `p.checkParent(life)`, `(*lifeRefusal)(nil)`, check.NothingStartsBelow, check.ReplacedStaysFailed),
		mutant("no_wakeup", "a child does not wake its parent",
			"fsm/state.go", `s.wakeParent(p)`, ``, check.TreesSettle),
		mutant("child_alone", "a finished child is deleted without its root",
			"fsm/tree.go", orphaned, `parent == nil || true`, check.TreesGoWhole),
		mutant("root_alone", "a root is deleted without its children",
			"fsm/tree.go", orphaned, `parent == nil && false`, check.TreesGoWhole),
		restored,
		mutant("spawn_unfenced", "a spawn has no fence",
			"work/internal/leasing/writes.go", `a.Granted.Fence(), writes`, `nil, writes`, check.StaleSpawnsNothing),
		mutant("spawn_apart", "a child is registered apart from its journal entry",
			"work/internal/leasing/writes.go", `if operations, appends, err =`, `writes = append(writes[:0:0], writes...)
			for i, w := range writes { if w.Child != nil { _, _ = a.Shared.Registry.RegisterProcess(ctx, *w.Child); writes[i].Child = nil } }
			if operations, appends, err =`, check.OneChildAName),
	}
}
