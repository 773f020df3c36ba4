package check

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// This file arranges the history of the sdk workload for its checkers. They rely on what clients
// and handlers report, and order attempts by their fencing tokens, so no clock decides a verdict
// about a job.

// sdkRun is the history of the sdk workload.
type sdkRun struct {
	// jobs has an entry for each plan, also for those of children.
	jobs []*sdkJob
	// locks has the reports about locks, which belong to no job.
	locks []history.Report
	// stored is nil if the run did not finish.
	stored     *history.Stored
	violations []Violation
}

// sdkJob is a plan, and all that was reported about it.
type sdkJob struct {
	history.SDKPlan
	// parent is nil for a job that a client has submitted. Otherwise call is its name there.
	parent *sdkJob
	call   string
	// reports are in the order of the history.
	reports []history.Report
	// stored has the jobs in the cluster that have the plan's name. There should be one.
	stored []history.Job
}

// ofSDK adapts a checker of the sdk workload, which returns what it has checked.
func ofSDK(check func(*sdkRun) string) func(*view) ([]Violation, string, string) {
	return func(v *view) ([]Violation, string, string) {
		if len(v.SDK.Plans) == 0 {
			return nil, "nothing: no SDK took part", ""
		}
		run := newSDKRun(v.SDK)
		checked := check(run)
		return run.violations, checked, ""
	}
}

func newSDKRun(h history.SDK) *sdkRun {
	run := &sdkRun{stored: h.Stored}
	for _, plan := range h.Plans {
		run.add(&sdkJob{SDKPlan: plan})
	}
	byName, byID := make(map[string]*sdkJob), make(map[string]*sdkJob)
	for _, j := range run.jobs {
		byName[j.Name] = j
	}
	for _, r := range h.Reports {
		if r.Type == history.ReportHeld {
			run.locks = append(run.locks, r)
			continue
		}
		j := byName[r.Name]
		if j == nil {
			j = byID[r.Job] // a gateway knows only the ID
		}
		if j != nil {
			j.reports = append(j.reports, r)
			byID[r.Job] = j
		}
	}
	if h.Stored == nil {
		return run
	}
	for _, stored := range h.Stored.Jobs {
		for _, label := range stored.Record.Policy.Labels {
			if j := byName[label.Value]; j != nil && label.Key == history.NameLabel {
				j.stored = append(j.stored, stored)
			}
		}
	}
	return run
}

func (run *sdkRun) add(j *sdkJob) {
	run.jobs = append(run.jobs, j)
	for i, act := range j.Acts {
		for k, child := range act.Children {
			run.add(&sdkJob{SDKPlan: child, parent: j, call: fmt.Sprint(i, "/", k)})
		}
	}
}

// violate records a violation in a job. atNs is the time of its evidence, or 0 for the end.
func (run *sdkRun) violate(sentence Sentence, j *sdkJob, atNs int64, format string, args ...any) {
	run.violations = append(run.violations, Violation{Sentence: sentence, AtNs: atNs, Detail: j.Name + ": " + fmt.Sprintf(format, args...)})
}

// reported returns the reports of a type about one call, or about the job itself if call is empty.
func (j *sdkJob) reported(typ history.ReportType, call string) (reports []history.Report) {
	for _, r := range j.reports {
		if r.Type == typ && r.Call == call {
			reports = append(reports, r)
		}
	}
	return reports
}

// source returns the report of a type about a call that has the value with this ID.
func (j *sdkJob) source(typ history.ReportType, call, id string) (history.Report, bool) {
	reports := j.reported(typ, call)
	i := slices.IndexFunc(reports, func(r history.Report) bool { return r.Value.ID() == id })
	if i < 0 {
		return history.Report{}, false
	}
	return reports[i], true
}

// calls returns the calls of the acts that have one of these types.
func (j *sdkJob) calls(types ...history.SDKActType) (calls []string) {
	for i, act := range j.Acts {
		if slices.Contains(types, act.Type) {
			calls = append(calls, fmt.Sprint(i))
		}
	}
	return calls
}

func (j *sdkJob) steps() []string {
	return j.calls(history.ActStep, history.ActStream, history.ActLarge)
}

// results returns the reports in which the job's client or parent has got its result.
func (j *sdkJob) results() []history.Report {
	if j.parent != nil {
		return j.parent.reported(history.ReportReceived, j.call)
	}
	return slices.DeleteFunc(j.reported(history.ReportResult, ""), func(r history.Report) bool { return r.Error != "" })
}

// failedWith returns the first of these codes with which an attempt has failed, or "". The workload
// retries without limit, so only the job's record shows such a failure.
func (j *sdkJob) failedWith(codes ...string) string {
	for _, stored := range j.stored {
		for _, lease := range stored.Record.Runs.PastLeases {
			if slices.Contains(codes, lease.Code) {
				return lease.Code + ": " + lease.Message
			}
		}
	}
	return ""
}
