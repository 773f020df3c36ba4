package check

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// lowPercent is the size of the state, in percent of its quota, from which the headroom is low.
// Spec A16.
const lowPercent = 120

// heldAtReturnNs is how long before its return a handler may last have found its lease trusted, if
// it still held it. The two times are read one after the other.
const heldAtReturnNs = 1e6

// mayBeFull reports whether the state may have been over its quota at some time in an interval.
func (v *view) mayBeFull(fromNs, toNs int64) bool {
	return slices.ContainsFunc(v.Fills, func(f history.Fill) bool { return f.BeganNs <= toNs && fromNs <= f.EndNs })
}

// mayBeLow reports whether the headroom may have been low at some time in an interval.
func (v *view) mayBeLow(fromNs, toNs int64) bool {
	return slices.ContainsFunc(v.Fills, func(f history.Fill) bool { return f.RisingNs <= toNs && fromNs <= f.EndNs })
}

// isLow reports whether the headroom was low throughout an interval.
func (v *view) isLow(fromNs, toNs int64) bool {
	return slices.ContainsFunc(v.Fills, func(f history.Fill) bool { return f.LowNs <= fromNs && toNs <= f.FreeingNs })
}

// checkQuota checks that a full state costs started jobs nothing but time. checkLimits checks what
// is dispatched meanwhile, and checkWorkers that every job finishes afterward.
func checkQuota(v *view) (violations []Violation, checked, _ string) {
	if len(v.Fills) == 0 && v.Forest == nil {
		return nil, "nothing: the state was not filled", ""
	}
	report := func(sentence Sentence, a history.Attempt, format string, args ...any) {
		violation := violated(sentence, "%s: %s", fmt.Sprintf(format, args...), jsonText(a))
		violation.AtNs = max(a.HeldNs, a.ReturnNs)
		violations = append(violations, violation)
	}
	calms, steady, rejected := v.calms(), 0, 0
	for _, a := range v.Attempts {
		if a.Rejected != nil && a.Rejected.Percent < lowPercent {
			report(HeadroomIsUsed, a, "a write was rejected at %d%% of the quota", a.Rejected.Percent)
		}
		if !v.mayBeFull(a.BeganNs, a.ReturnNs) || !v.isSteady(a, calms) {
			continue
		}
		steady++
		if a.Rejected != nil {
			rejected++
		}
		if a.NoRoom {
			report(ResultsWait, a, "the handler failed because the state was full")
		}
		for _, later := range v.Attempts {
			if later.Job != a.Job || later.Token <= a.Token {
				continue
			}
			if step := repeatedStep(a, later); step != "" {
				report(ResultsWait, a, "attempt %d repeated %s, which had succeeded in this one", later.Number, step)
				break
			}
		}
	}
	checked = fmt.Sprintf("%d fills, %d fault-free attempts during them, %d with a rejected write", len(v.Fills), steady, rejected)
	if f := v.Forest; f != nil {
		checked += fmt.Sprintf(", %d trees that took %d%% of the quota", f.Trees, f.PeakPercent)
		if f.Completed < f.Trees {
			violations = append(violations, violated(TreesDrain, "%d of %d trees completed", f.Completed, f.Trees))
		}
	}
	return violations, checked, ""
}

// isSteady reports whether nothing but a full state can have kept an attempt from storing its
// results: there was no fault, its worker was running, and it held its lease to the end.
func (v *view) isSteady(a history.Attempt, calms []calm) bool {
	return a.Return != "" && a.ReturnNs-a.HeldNs <= heldAtReturnNs &&
		slices.ContainsFunc(calms, func(c calm) bool { return c.fromNs <= a.BeganNs && a.ReturnNs <= c.toNs }) &&
		slices.ContainsFunc(v.Lives, func(l history.Life) bool {
			return l.Worker == a.Worker && a.ReturnNs < l.StopNs && (a.ReturnNs < l.PausedNs || l.ResumedNs <= a.BeganNs)
		})
}

// repeatedStep names a step whose function succeeded in one attempt and ran again in a later one,
// or returns "". Unlike checkWorkers, it does not depend on the handler having got the result.
func repeatedStep(a, later history.Attempt) string {
	for _, run := range a.Runs {
		if run.Succeeded && slices.ContainsFunc(later.Runs, func(again history.StepRun) bool { return again.Step == run.Step }) {
			return fmt.Sprintf("step %q", run.Step)
		}
	}
	for _, effect := range a.Effects {
		if effect.Succeeded && slices.ContainsFunc(later.Effects, func(again history.Effect) bool { return again.Act == effect.Act }) {
			return fmt.Sprint("action ", effect.Act)
		}
	}
	return ""
}
