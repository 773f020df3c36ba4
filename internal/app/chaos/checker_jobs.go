package chaos

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// checkOutcomes compares the outcome of each job with the baseline outcomes of its class.
func (j *roundChecker) checkOutcomes() {
	excuses := j.excuses()
	for _, job := range j.jobs {
		if job.ends > 1 {
			j.addForJob(LevelFault, checkEndedTwice, job, "has %d terminal events in its log", job.ends)
		}
		check, state := checkFailed, job.Status.State
		if !state.Terminal() {
			check = checkNotEnded
		}
		switch {
		case state == registry.StateCompleted:
		case j.number == 0:
			j.addForJob(LevelNote, check, job, "%s in the fault-free baseline", j.describe(job))
		case j.expectations.of(job).states[state]:
		case excuses[job.ID] != "":
			j.addForJob(LevelNote, check, job, "%s: %s", j.describe(job), excuses[job.ID])
		default:
			j.addForJob(LevelFault, check, job, "%s", j.describe(job))
		}
	}
}

// excuses returns, by job ID, how the faults and the job's own policy explain that it did not
// complete.
func (j *roundChecker) excuses() map[string]string {
	excuses, parents := make(map[string]string), j.parents()
	// A fault can cost each job one attempt, and a faulty payment response one more.
	harm := uint64(len(j.faults)) + 1
	for _, job := range j.jobs {
		failures, most := job.Runs.Failures, job.Policy.MaxFailures
		switch {
		case job.Status.State == registry.StateCompleted:
		case job.Disposition == registry.OwnerBound && job.FirstStarted != nil && !job.Status.State.Terminal():
			excuses[job.ID] = "it starts at most once, so an operator must abandon it if its worker's host is lost"
		case job.Disposition == registry.OwnerBound && job.FirstStarted != nil:
			excuses[job.ID] = "it starts at most once"
		case job.deniedPermit() != "":
			excuses[job.ID] = job.deniedPermit()
		case j.offspring[job.ID] && job.Runs.Failures == 0 && !job.Status.State.Terminal():
			excuses[job.ID] = "it may come from a scheduled job that ran as the round ended"
		case job.Policy.TotalMs > 0 && rules.FailureCode(&job.ProcessRecord) == registry.FailureTimeout:
			excuses[job.ID] = "its timeout is shorter than the faults last"
		case failures > harm, slices.ContainsFunc(job.Runs.FailingSteps, func(step registry.StepFailure) bool { return step.Attempts > harm }):
		case most > 0 && failures >= most:
			excuses[job.ID] = fmt.Sprintf("the faults exhausted its %s", counted(int(most), "attempt"))
		case len(job.Runs.FailingSteps) > 0 && job.Runs.NotBeforeMs > j.clockMs:
			excuses[job.ID] = "the step will be retried in " + seconds(time.Duration(job.Runs.NotBeforeMs-j.clockMs)*time.Millisecond)
		case !job.Status.State.Terminal() && job.Runs.NotBeforeMs > j.clockMs:
			excuses[job.ID] = "its next attempt is due in " + seconds(time.Duration(job.Runs.NotBeforeMs-j.clockMs)*time.Millisecond)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(excuses)) {
		for parent := parents[id]; parent != "" && excuses[parent] == ""; parent = parents[parent] {
			excuses[parent] = "its child " + id + " did not complete"
		}
	}
	// Faults change which children are still running when their parent ends. That excuses no parent.
	for _, job := range j.jobs {
		if request := job.Runs.Cancellation; request != nil && request.ByParent && job.Status.State.Terminal() {
			excuses[job.ID] = "it was canceled for its parent"
		}
	}
	return excuses
}

// deniedPermit explains why faults may rightly have kept a step of the job from running, or returns "".
func (j *job) deniedPermit() string {
	switch {
	case j.stepCodes[registry.FailureOutcomeUnknown]:
		return "the outcome of an at-most-once step is unknown"
	case j.stepCodes[registry.FailureBudgetExhausted], slices.ContainsFunc(j.Budgets, func(b registry.BudgetStatus) bool { return b.Exhausted }):
		return "its budget is exhausted, to which the runs that faults cut off are charged too"
	}
	return ""
}

// describe reports the state of a job that did not complete.
func (j *roundChecker) describe(job job) string {
	if output := job.Status.AwaitOutput; output != nil {
		if why := cmp.Or(output.Message, output.Code); why != "" {
			return fmt.Sprintf("finished as %s (%s)", job.Status.State, rules.CutText(why, 200))
		}
		return fmt.Sprintf("finished as %s", job.Status.State)
	}
	attempts := j.byJob[job.ID]
	switch last := len(attempts) - 1; {
	case last < 0:
		return "was never claimed by a worker"
	case attempts[last].released == 0:
		return fmt.Sprintf("is still unfinished %s after %s claimed it", seconds(j.to-attempts[last].granted), attempts[last].worker.name)
	case len(job.Runs.FailingSteps) > 0:
		step := job.Runs.FailingSteps[len(job.Runs.FailingSteps)-1]
		return fmt.Sprintf("is unfinished after %s of its step %s (%s)", counted(int(step.Attempts), "failed attempt"),
			rules.CutText(step.Step, 200), rules.CutText(cmp.Or(step.Message, step.Code), 200))
	case job.Runs.Parked == nil && job.Runs.LastFailure != nil:
		failures := max(1, job.Runs.Failures, rules.FailuresInARow(&job.Runs, 0)) // some use no attempt
		return fmt.Sprintf("is unfinished after %s (%s)", counted(int(failures), "failed attempt"), rules.CutText(job.Runs.LastFailure.Message, 200))
	}
	return "is still waiting"
}

func (h *history) submittedFromOutside() int {
	return countFunc(h.jobs, func(j job) bool {
		_, byWorker := h.byWorker[j.ID]
		return !byWorker
	})
}

// checkCounts finds jobs that were duplicated or lost under faults. A job that may descend from a
// scheduled job never counts against the worker, in this round or in the baseline. Nor does a spawned
// child: the cluster starts it exactly once, and its parent may rightly take another path if a fault
// lets a deadline pass.
func (j *roundChecker) checkCounts() {
	if j.number == 0 {
		return
	}
	ids, all, spawned := make(map[jobClass][]string), make(map[string]int), make(map[string]int)
	// A job counts as lost only if all were submitted and none was kept from submitting children.
	complete := j.submitFailure == nil && j.submittedFromOutside() == j.expectations.submitted
	if j.submittedFromOutside() != j.expectations.submitted {
		j.addUnknown(checkLost, "--submit", noKind, "submitted %s under faults but %d in the baseline, so lost jobs cannot be detected", counted(j.submittedFromOutside(), "job"), j.expectations.submitted)
	}
	for _, job := range j.jobs {
		if job.Parent != nil {
			spawned[job.Identity.Kind]++
			complete = complete && j.expectations.of(job).states[job.Status.State]
			continue
		}
		all[job.Identity.Kind]++
		if kind := (jobClass{kind: job.Identity.Kind}); !j.offspring[job.ID] {
			ids[job.class()], ids[kind] = append(ids[job.class()], job.ID), append(ids[kind], job.ID)
			complete = complete && j.expectations.of(job).states[job.Status.State]
		}
	}
	doubled := make(map[string]bool)
	for _, job := range j.jobs {
		same, ofKind, kind := ids[job.class()], ids[jobClass{kind: job.Identity.Kind}], j.expectations.classes[jobClass{kind: job.Identity.Kind}]
		// An input that differs in each round has no baseline, but must not appear twice.
		wanted := max(1, cmp.Or(j.expectations.classes[job.class()], new(expected)).count)
		switch {
		case j.offspring[job.ID], job.Parent != nil:
		case kind == nil && ofKind[0] == job.ID:
			j.addUnknown(checkSubmittedTwice, fmt.Sprintf("kind %q", job.Identity.Kind), cmp.Or(job.Identity.Kind, noKind), "has %s, but none in the baseline, so duplicates cannot be detected", counted(len(ofKind), "job"))
		case kind != nil && len(ofKind) > kind.count && len(same) > wanted && same[0] == job.ID:
			doubled[job.Identity.Kind] = true
			j.addForJob(LevelFault, checkSubmittedTwice, job, "was submitted again as %s: give it a deterministic ID, so that submission is idempotent", some(same[wanted:]))
		}
	}
	for _, s := range slices.SortedFunc(maps.Keys(j.expectations.classes), func(a, b jobClass) int { return cmp.Compare(a.kind, b.kind) }) {
		switch count, wanted, subject := all[s.kind], j.expectations.classes[s], fmt.Sprintf("kind %q", s.kind); {
		case s.input != "":
		case count < wanted.certain && complete:
			j.add(LevelFault, checkLost, subject, s.kind, j.to, "has %s, but %d in the baseline", counted(count, "job"), wanted.certain)
		case count < wanted.certain:
			j.addUnknown(checkLost, subject, s.kind, "has %s, but %d in the baseline; a submit or another job did not complete, so lost jobs cannot be detected", counted(count, "job"), wanted.certain)
		case len(ids[s]) > wanted.count && !doubled[s.kind]:
			j.addUnknown(checkSubmittedTwice, subject, s.kind, "has %s, but %d in the baseline; their inputs differ, so duplicates cannot be detected", counted(len(ids[s]), "job"), wanted.count)
		case spawned[s.kind] != wanted.spawned:
			j.add(LevelNote, checkLost, subject, s.kind, j.to, "has %s, but %d in the baseline: a parent took another path", counted(spawned[s.kind], "spawned job"), wanted.spawned)
		}
	}
}
