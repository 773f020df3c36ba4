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

// judgeEnds holds the end of each job against that of its sort without faults.
func (j *roundJudge) judgeEnds() {
	excuses := j.excuses()
	for _, job := range j.jobs {
		if job.ends > 1 {
			j.addForJob(LevelFault, checkEndedTwice, job, "has %d ends in its log", job.ends)
		}
		check, state := checkFailed, job.Status.State
		if !state.Terminal() {
			check = checkNotEnded
		}
		switch {
		case state == registry.StateCompleted:
		case j.number == 0:
			j.addForJob(LevelNote, check, job, "%s without faults too", j.describe(job))
		case j.measure.of(job).states[state]:
		case excuses[job.ID] != "":
			j.addForJob(LevelNote, check, job, "%s: %s", j.describe(job), excuses[job.ID])
		default:
			j.addForJob(LevelFault, check, job, "%s", j.describe(job))
		}
	}
}

// excuses says, by id, why the faults and a job's own policy explain that it has not completed.
func (j *roundJudge) excuses() map[string]string {
	excuses, parents := make(map[string]string), make(map[string]string)
	// A fault can cost each job one attempt, and a spoiled answer one more.
	harm := uint64(len(j.faults)) + 1
	for _, job := range j.jobs {
		if cause := job.Provenance.CausedBy; cause != nil {
			parents[job.ID] = cause.ProcessID
		}
		failures, most := job.Runs.Failures, job.Policy.MaxFailures
		switch {
		case job.Status.State == registry.StateCompleted:
		case job.Disposition == registry.OwnerBound && job.FirstStarted != nil && !job.Status.State.Terminal():
			excuses[job.ID] = "it may start only once, so somebody has to abandon it when its worker's machine is gone"
		case job.Disposition == registry.OwnerBound && job.FirstStarted != nil:
			excuses[job.ID] = "it may start only once"
		case job.Policy.TotalMs > 0 && rules.FailureCode(&job.ProcessRecord) == registry.FailureTimeout:
			excuses[job.ID] = "its time limit is shorter than the faults"
		case failures > harm, slices.ContainsFunc(job.Runs.FailingSteps, func(step registry.StepFailure) bool { return step.Attempts > harm }):
		case most > 0 && failures >= most:
			excuses[job.ID] = fmt.Sprintf("the faults have used up its %s", counted(int(most), "attempt"))
		case len(job.Runs.FailingSteps) > 0 && job.Runs.NotBeforeMs > j.clockMs:
			excuses[job.ID] = "the step is retried in " + seconds(time.Duration(job.Runs.NotBeforeMs-j.clockMs)*time.Millisecond)
		case !job.Status.State.Terminal() && job.Runs.NotBeforeMs > j.clockMs:
			excuses[job.ID] = "its next attempt is due in " + seconds(time.Duration(job.Runs.NotBeforeMs-j.clockMs)*time.Millisecond)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(excuses)) {
		for parent := parents[id]; parent != "" && excuses[parent] == ""; parent = parents[parent] {
			excuses[parent] = "its child " + id + " has not completed"
		}
	}
	return excuses
}

// describe says how a job stands that has not completed.
func (j *roundJudge) describe(job job) string {
	if output := job.Status.AwaitOutput; output != nil {
		if why := cmp.Or(output.Message, output.Code); why != "" {
			return fmt.Sprintf("has ended as %s (%s)", job.Status.State, rules.CutText(why, 200))
		}
		return fmt.Sprintf("has ended as %s", job.Status.State)
	}
	attempts := j.byJob[job.ID]
	switch last := len(attempts) - 1; {
	case last < 0:
		return "was taken by no worker"
	case attempts[last].released == 0:
		return fmt.Sprintf("has not ended %s after %s took it", seconds(j.to-attempts[last].granted), attempts[last].worker.name)
	case len(job.Runs.FailingSteps) > 0:
		step := job.Runs.FailingSteps[len(job.Runs.FailingSteps)-1]
		return fmt.Sprintf("has not ended, after %s of its step %s (%s)", counted(int(step.Attempts), "failed attempt"),
			rules.CutText(step.Step, 200), rules.CutText(cmp.Or(step.Message, step.Code), 200))
	case job.Runs.Parked == nil && job.Runs.LastFailure != nil:
		return fmt.Sprintf("has not ended, after %s (%s)", counted(int(job.Runs.Failures), "failed attempt"), rules.CutText(job.Runs.LastFailure.Message, 200))
	}
	return "still waits"
}

func (h *history) submittedFromOutside() (count int) {
	for _, j := range h.jobs {
		if !h.byWorker[j.ID] {
			count++
		}
	}
	return count
}

// judgeCounts finds jobs that faults have doubled or lost.
func (j *roundJudge) judgeCounts() {
	if j.number == 0 || j.schedules {
		return
	}
	ids := make(map[sort][]string)
	// Jobs are missing only if all were submitted, and none was kept from submitting its own.
	complete := j.submitFailure == nil && j.submittedFromOutside() == j.measure.submitted
	if j.submittedFromOutside() != j.measure.submitted {
		j.add(LevelNote, checkLost, "--submit", noKind, j.to, "has submitted %s under faults, and %d without: whether workers have lost any is not known", counted(j.submittedFromOutside(), "job"), j.measure.submitted)
	}
	for _, job := range j.jobs {
		kind := sort{kind: job.Identity.Kind}
		ids[job.sort()], ids[kind] = append(ids[job.sort()], job.ID), append(ids[kind], job.ID)
		complete = complete && j.measure.of(job).states[job.Status.State]
	}
	doubled := make(map[string]bool)
	for _, job := range j.jobs {
		same, kind := ids[job.sort()], j.measure.sorts[sort{kind: job.Identity.Kind}]
		// An input that is new in each round has no measure, but must not come twice.
		wanted := cmp.Or(j.measure.sorts[job.sort()], &usual{count: 1}).count
		if kind != nil && len(ids[sort{kind: job.Identity.Kind}]) > kind.count && len(same) > wanted && same[0] == job.ID {
			doubled[job.Identity.Kind] = true
			j.addForJob(LevelFault, checkSubmittedTwice, job, "was submitted again, as %s: give it an id that a repeat would use too", some(same[wanted:]))
		}
	}
	for _, s := range slices.SortedFunc(maps.Keys(j.measure.sorts), func(a, b sort) int { return cmp.Compare(a.kind, b.kind) }) {
		switch count, wanted := len(ids[s]), j.measure.sorts[s].count; {
		case s.input != "":
		case count < wanted && complete:
			j.add(LevelFault, checkLost, fmt.Sprintf("kind %q", s.kind), s.kind, j.to, "has %s, and %d without faults", counted(count, "job"), wanted)
		case count > wanted && !doubled[s.kind]:
			j.add(LevelNote, checkSubmittedTwice, fmt.Sprintf("kind %q", s.kind), s.kind, j.to, "has %s, and %d without faults; their inputs differ, so whether one is there twice is not known", counted(count, "job"), wanted)
		}
	}
}
