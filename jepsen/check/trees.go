package check

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxLateSteps is how many steps a job may start after its root's cancellation was acknowledged.
// Each takes a history.Beat and is stored before the next starts, so unlike a time limit, this one
// does not count an outage or a pause.
const maxLateSteps = 50

// trees has the jobs of all trees, as they were last read, and the attempts at them. Spec A34, 9.9.
type trees struct {
	jobs map[string]history.TreeJob
	// attempts are in the order of their tokens.
	attempts []history.TreeAttempt
	found    []Violation
}

func checkTrees(v *view) (violations []Violation, checked, _ string) {
	if len(v.Trees) == 0 {
		return nil, "nothing: no tree was submitted", ""
	}
	c := &trees{jobs: make(map[string]history.TreeJob), attempts: slices.SortedFunc(slices.Values(v.TreeAttempts), func(a, b history.TreeAttempt) int {
		return cmp.Compare(a.Token, b.Token)
	})}
	for _, t := range v.Trees {
		for _, j := range t.Jobs {
			c.jobs[j.ID] = j
		}
	}
	c.checkIdentities(v.Trees)
	c.checkStarts()
	c.checkSlots()
	for _, t := range v.Trees {
		c.checkLateSteps(t)
		c.checkDeletion(t)
		c.checkExpiry(t)
		if !t.Hasty {
			c.checkSettled(t)
		}
		for _, j := range t.Jobs {
			c.checkEnd(j)
		}
	}
	// One bug can violate a guarantee for each job of a crowd, which would hide all other findings.
	seen := make(map[Sentence]int)
	violations = slices.DeleteFunc(c.found, func(v Violation) bool { seen[v.Sentence]++; return seen[v.Sentence] > 2 })
	return violations, fmt.Sprintf("%d trees with %d jobs and %d attempts", len(v.Trees), len(c.jobs), len(c.attempts)), ""
}

func (c *trees) violated(sentence Sentence, atNs int64, format string, args ...any) {
	v := violated(sentence, format, args...)
	v.AtNs = atNs
	c.found = append(c.found, v)
}

// checkIdentities checks that handlers, their parents and the final lists know one job for each
// parent, name and epoch, and none that a stale attempt has spawned.
func (c *trees) checkIdentities(all []history.Tree) {
	type name struct {
		parent, name string
		epoch        uint64
	}
	ids, places := make(map[name]string), make(map[string]history.TreePlace)
	add := func(id string, place history.TreePlace, atNs int64) {
		if _, known := places[id]; known || place.Parent == "" {
			return
		}
		key := name{place.Parent, place.Name, place.Epoch}
		if other, taken := ids[key]; taken {
			c.violated(OneChildAName, atNs, "both %s and %s are %s", other, id, jsonText(place))
		}
		ids[key], places[id] = id, place
	}
	for _, a := range c.attempts {
		add(a.Job, a.TreePlace, a.BeganNs)
		if a.StaleStored {
			c.violated(StaleSpawnsNothing, a.BeganNs, "children were spawned under a released lease: %s", jsonText(a))
		}
	}
	for _, t := range all {
		for _, j := range t.Jobs {
			add(j.ID, j.TreePlace, t.ReadNs)
		}
	}
	for _, a := range c.attempts {
		for child, id := range a.Results {
			if place := places[id]; place.Parent != a.Job || place.Name != child {
				c.violated(ChildrenAwaited, a.BeganNs, "%s got the result of %s, which is %s, for its child %q", a.Job, id, jsonText(place), child)
			}
		}
	}
}

// finishedAt reports whether a job was finished throughout a millisecond of the cluster's clock.
func finishedAt(j history.TreeJob, ms uint64) bool {
	return j.State.Terminal() && j.EndedMs < ms ||
		slices.ContainsFunc(j.PastLives, func(l registry.PastLife) bool { return l.EndedAtMs < ms && ms < l.ContinuedAtMs })
}

// stopper returns the ancestor that should have prevented a dispatch, or "".
func (c *trees) stopper(a history.TreeAttempt) string {
	if a.Detached {
		return ""
	}
	parent, known := c.jobs[a.Parent]
	switch {
	case a.Told: // it may clean up, unless that was cut short by force
		if finishedAt(parent, a.ClaimedMs) && parent.Cancellation != nil && parent.Cancellation.Forced && parent.EndedMs < a.ClaimedMs {
			return parent.ID
		}
		return ""
	case a.Undoes:
		if finishedAt(parent, a.ClaimedMs) {
			return parent.ID
		}
		return ""
	}
	for ; known; parent, known = c.jobs[parent.Parent] {
		if finishedAt(parent, a.ClaimedMs) || parent.Cancellation != nil && parent.Cancellation.AtMs < a.ClaimedMs {
			return parent.ID
		}
	}
	return ""
}

// checkStarts checks that a job below a stopped one is dispatched only to clean up, and that
// the children of an earlier epoch are not dispatched at all.
func (c *trees) checkStarts() {
	for _, a := range c.attempts {
		if id := c.stopper(a); id != "" {
			c.violated(NothingStartsBelow, a.BeganNs, "%s was dispatched below %s", jsonText(a), jsonText(c.jobs[id]))
		}
		restarted := func(l registry.PastLife) bool { return l.Epoch > a.Epoch && l.ContinuedAtMs < a.ClaimedMs }
		if parent := c.jobs[a.Parent]; !a.Detached && slices.ContainsFunc(parent.PastLives, restarted) {
			c.violated(ReplacedStaysFailed, a.BeganNs, "%s was dispatched after the restart of %s", jsonText(a), jsonText(parent))
		}
		if a.Told && (!a.CleansUp || len(a.EffectsNs) > 0) {
			c.violated(NothingStartsBelow, a.BeganNs, "a job that was canceled before its dispatch did more than clean up: %s", jsonText(a))
		}
	}
}

// checkSlots checks the limit by the times at which handlers trusted their leases.
func (c *trees) checkSlots() {
	limited := slices.DeleteFunc(slices.Clone(c.attempts), func(a history.TreeAttempt) bool { return !a.Limited || a.HeldNs < a.BeganNs })
	for _, a := range limited {
		var running []string
		for _, other := range limited {
			if other.BeganNs <= a.BeganNs && a.BeganNs <= other.HeldNs {
				running = append(running, other.Job)
			}
		}
		if len(running) > history.TreeSlots {
			c.violated(LimitsHold, a.BeganNs, "%v ran at once under a limit of %d", running, history.TreeSlots)
		}
	}
}

// checkLateSteps checks that running handlers learn of the cancellation of their root.
func (c *trees) checkLateSteps(t history.Tree) {
	if t.CanceledNs == 0 || t.CanceledLife != c.jobs[t.Root].Life {
		return
	}
	late := make(map[string]int)
	for _, a := range c.attempts {
		for _, atNs := range a.EffectsNs {
			if a.Root != t.Root || atNs < t.CanceledNs {
				continue
			}
			late[a.Job]++
			if late[a.Job] == maxLateSteps+1 {
				c.violated(NothingRunsOnBelow, atNs, "%s (%s) started over %d steps after its root was canceled", a.Job, jsonText(a.TreePlace), maxLateSteps)
			}
		}
	}
}

// checkDeletion checks that no job went before its root, and that none stayed after it.
func (c *trees) checkDeletion(t history.Tree) {
	if len(t.Left) > 0 {
		c.violated(TreesGoWhole, 0, "%s was deleted, but %d of its jobs remain, such as %s", t.Root, len(t.Left), t.Left[0])
	}
	if t.Missing != "" {
		c.violated(TreesGoWhole, 0, "%s was gone before its root %s had expired", t.Missing, t.Root)
	}
	for _, a := range c.attempts {
		if _, listed := c.jobs[a.Job]; a.Root == t.Root && !listed && !a.Detached && a.BeganNs < t.ReadNs {
			c.violated(TreesGoWhole, t.ReadNs, "%s has run, but was gone before its root was pruned: %s", a.Job, jsonText(a.TreePlace))
		}
	}
}

// checkExpiry checks that retention waited for the root's period and for every attached job. The
// deletion was no later than ExpiredMs, and the period began no earlier than the root's end.
func (c *trees) checkExpiry(t history.Tree) {
	if endedMs := c.jobs[t.Root].EndedMs; t.ExpiredMs > 0 && t.ExpiredMs < endedMs+uint64(history.TreeRetention.Milliseconds()) {
		c.violated(TreesAreRetained, 0, "%s finished at %d ms and is retained for %v, but was gone at %d ms", t.Root, endedMs, history.TreeRetention, t.ExpiredMs)
	}
	if t.Unfinished != "" {
		c.violated(TreesAreRetained, 0, "%s expired while %s was unfinished", t.Root, t.Unfinished)
	}
}

// checkSettled checks that all attached jobs have finished, and that the root counts them.
func (c *trees) checkSettled(t history.Tree) {
	var unsettled []history.TreeJob
	var counts registry.TreeCounts
	for _, j := range t.Jobs {
		switch {
		case j.Detached:
		case !j.State.Terminal() || j.ID == t.Root && j.Code == history.ProviderDown:
			unsettled = append(unsettled, j)
		case j.ID == t.Root:
		case j.State == registry.StateCompleted:
			counts.Completed++
		case j.State == registry.StateFailed:
			counts.Failed++
		default:
			counts.Cancelled++
		}
	}
	if root, listed := c.jobs[t.Root]; len(unsettled) > 0 {
		c.violated(TreesSettle, 0, "%d jobs of %s are unfinished or unrepaired, such as %s", len(unsettled), t.Root, jsonText(unsettled[:min(3, len(unsettled))]))
	} else if !listed || root.Descendants != counts {
		c.violated(TreesSettle, t.ReadNs, "%s has the descendants %+v, but its record is %s", t.Root, counts, jsonText(root))
	}
}

// checkEnd checks that a job was canceled, allowed to clean up and continued only as its place says.
func (c *trees) checkEnd(j history.TreeJob) {
	request := cmp.Or(j.Cancellation, &registry.Cancellation{AtMs: j.EndedMs})
	if parent := c.jobs[j.Parent]; request.ByParent && (j.Detached || j.Undoes && !mayHaveFinished(parent, request.AtMs)) {
		c.violated(OnlyStoppedAreCanceled, 0, "%s was canceled for its parent %s", jsonText(j), jsonText(parent))
	}
	if replaced := c.jobs[j.Replaces]; replaced.State == registry.StateCompleted {
		c.violated(ReplacedStaysFailed, 0, "%s has completed, although %s replaced it", jsonText(replaced), j.ID)
	}
	if !j.CleansUp || j.State != registry.StateCancelled || request.Forced || j.EndedMs-request.AtMs >= uint64(history.CleanupTime.Milliseconds()) {
		return
	}
	var last history.TreeAttempt
	for _, a := range c.attempts {
		if a.Job == j.ID && a.Life == j.Life {
			last = a
		}
	}
	if last.Suspended {
		c.violated(CleanupRuns, last.HeldNs, "%s was not resumed after %s", jsonText(j), jsonText(last))
	}
}

// mayHaveFinished reports whether a job was finished at some point in a millisecond.
func mayHaveFinished(j history.TreeJob, ms uint64) bool {
	return j.State.Terminal() && j.EndedMs <= ms ||
		slices.ContainsFunc(j.PastLives, func(l registry.PastLife) bool { return l.EndedAtMs <= ms && ms <= l.ContinuedAtMs })
}
