package check

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// workflowJob is all that is known about a job of the workflows workload.
type workflowJob struct {
	*sdkJob
	generations []history.WorkflowGeneration
	rows        []history.WorkflowRow
}

// checkWorkflows compares what the attempts of each workflow have seen with each other, and with the
// effects of its steps.
func checkWorkflows(v *view) (violations []Violation, checked, undecided string) {
	if v.SDK.Stored == nil || v.SDK.Stored.Workflows == nil {
		return nil, "nothing: no workflow ran", ""
	}
	seen := v.SDK.Stored.Workflows
	run := &sdkRun{stored: v.SDK.Stored}
	checkSDKPermits(run)
	jobs := workflowJobs(v.SDK)
	owners := make(map[string]string)
	replays := 0
	for _, id := range slices.Sorted(maps.Keys(jobs)) {
		j := jobs[id]
		replays += run.checkReplays(j)
		run.checkExecutions(j, owners)
		run.checkRows(j)
		run.checkTakenSignals(j)
		for _, result := range j.reported(history.ReportResult, "") {
			if result.Error != "" {
				run.violate(WorkflowsEnd, j.sdkJob, result.AtNs, "its client failed with %s", result.Error)
			}
		}
	}
	for _, id := range seen.Unfinished {
		run.violations = append(run.violations, violated(WorkflowsEnd, "%s is still running", id))
	}
	if len(seen.Missed) > 0 {
		undecided = "the run stalled before these goals: " + strings.Join(seen.Missed, "; ")
	}
	checked = fmt.Sprintf("%d generations, %d replays, %d resumes, %d steps, %d SQL rows", len(seen.Generations), replays, countResumes(v.SDK.Reports), len(owners), len(seen.Rows))
	return run.violations, checked, undecided
}

func countResumes(reports []history.Report) int {
	attempts := make(map[string]bool)
	for _, r := range reports {
		if r.Resumed() {
			attempts[fmt.Sprint(r.Job, " ", r.Token)] = true
		}
	}
	return len(attempts)
}

func workflowJobs(h history.SDK) map[string]*workflowJob {
	jobs := make(map[string]*workflowJob)
	job := func(id string) *workflowJob {
		if jobs[id] == nil {
			jobs[id] = &workflowJob{sdkJob: &sdkJob{SDKPlan: history.SDKPlan{Name: id}}}
		}
		return jobs[id]
	}
	for _, r := range h.Reports {
		j := job(r.Job)
		j.reports = append(j.reports, r)
	}
	for _, generation := range h.Stored.Workflows.Generations {
		j := job(generation.ID)
		j.generations = append(j.generations, generation)
		j.stored = append(j.stored, generation.Job)
	}
	for _, row := range h.Stored.Workflows.Rows {
		j := job(row.Job)
		j.rows = append(j.rows, row)
	}
	return jobs
}

// checkReplays returns how many runs of the workflow's function it has compared with an earlier one.
func (run *sdkRun) checkReplays(j *workflowJob) (replays int) {
	if failure := j.failedWith(rules.FailureReplayDiverged, rules.FailureNotDeterministic, rules.FailureStepChanged, rules.FailureInvalidStep); failure != "" {
		run.violate(ReplaysAreExact, j.sdkJob, 0, "an attempt failed with %s", failure)
	}
	var after uint64
	for _, generation := range j.generations {
		replays += run.checkGeneration(j, after, generation.LastToken)
		after = generation.LastToken
	}
	return replays
}

// checkGeneration checks that the attempts in a range of fencing tokens have all seen a prefix of one
// sequence of events, and that this has a call for each step that ran. A cleanup that runs for a
// suspension fails one or the other. An attempt that resumes a workflow from memory extends its prefix.
func (run *sdkRun) checkGeneration(j *workflowJob, after, last uint64) (replays int) {
	var events, executions []history.Report
	positions := make(map[uint64]int)
	for _, r := range j.reports {
		if r.Token <= after || r.Token > last {
			continue
		}
		start := cmp.Or(r.StartToken, r.Token)
		if start <= after {
			run.violate(ReplaysAreExact, j.sdkJob, r.AtNs, "%s has resumed the workflow of token %d after a continue", r.Process, start)
			return 0
		}
		switch r.Type {
		case history.ReportExecuted:
			executions = append(executions, r)
		case history.ReportCalled, history.ReportReceived, history.ReportFailed, history.ReportGaveUp:
			i := positions[start]
			positions[start]++
			if i == len(events) {
				events = append(events, r)
			} else if eventText(r) != eventText(events[i]) {
				run.violate(ReplaysAreExact, j.sdkJob, r.AtNs, "event %d is %s under token %d, and %s under token %d", i, eventText(events[i]), events[i].Token, eventText(r), r.Token)
				return 0
			}
		}
	}
	for _, execution := range executions {
		if !slices.ContainsFunc(events, func(r history.Report) bool { return r.Call == execution.Call }) {
			run.violate(ReplaysAreExact, j.sdkJob, execution.AtNs, "step %s ran in %s, but the workflow has not called it", execution.Call, execution.Process)
		}
	}
	run.checkTakers(j, events)
	return max(0, len(positions)-1)
}

func eventText(r history.Report) string {
	return fmt.Sprintf("[%s %s %q with %s at %d]", r.Type, r.Kind, r.Call, r.Value, r.NowMs)
}

// checkExecutions spans all generations, since the client's continues keep every result and key.
func (run *sdkRun) checkExecutions(j *workflowJob, owners map[string]string) {
	ran := make(map[string]bool)
	for _, r := range j.reports {
		switch {
		case r.Type != history.ReportExecuted, r.Kind == "question":
		case !ran[r.Call]:
			ran[r.Call] = true
			run.checkStepResult(j.sdkJob, r.Call)
			run.checkStepKey(j.sdkJob, r.Call, owners)
		case r.Kind == "once":
			run.violate(OnceRunsOnce, j.sdkJob, r.AtNs, "step %s ran again in %s", r.Call, r.Process)
		}
	}
}

func (run *sdkRun) checkRows(j *workflowJob) {
	for _, row := range j.rows {
		if _, ok := j.source(history.ReportReceived, row.Call, row.Value.ID()); !ok {
			run.violate(RowsAreDelivered, j.sdkJob, 0, "step %s has committed %s, which the workflow never got", row.Call, row.Value)
		}
	}
	for _, r := range j.reports {
		row := history.WorkflowRow{Job: r.Job, Call: r.Call, Value: r.Value}
		if r.Type == history.ReportReceived && r.Kind == "sql" && !slices.Contains(j.rows, row) {
			run.violate(RowsAreDelivered, j.sdkJob, r.AtNs, "step %s gave %s, which has no row", r.Call, r.Value)
		}
	}
}

// checkTakenSignals reads the journal, since nothing else knows which signals and answers are used up.
func (run *sdkRun) checkTakenSignals(j *workflowJob) {
	for _, generation := range j.generations {
		for _, event := range generation.Events {
			entry := journal.Parse(&event)
			taken := entry != nil && (entry.Kind == journal.KindReceived || entry.Kind == journal.KindAnswered)
			if taken && len(j.reported(history.ReportReceived, entry.Path.String())) == 0 {
				run.violate(TakenIsDelivered, j.sdkJob, 0, "%s has taken a value, which the workflow never got", entry.Path)
			}
		}
	}
}

// checkTakers gets the events of one generation, because a continue from work.end takes signals anew.
func (run *sdkRun) checkTakers(j *workflowJob, events []history.Report) {
	takers := make(map[history.Digest]string)
	for _, r := range events {
		if r.Type != history.ReportReceived || r.Kind != "signal" && r.Kind != "question" {
			continue
		}
		if taker, ok := takers[r.Value]; ok && taker != r.Call {
			run.violate(TakenIsDelivered, j.sdkJob, r.AtNs, "both %s and %s got %s", taker, r.Call, r.Value)
		}
		takers[r.Value] = r.Call
	}
}
