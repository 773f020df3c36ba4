package simtest

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/coverage"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// situations has the name of each situation, and what is counted. A run without violations says nothing
// about a situation that did not occur.
var situations = [][2]string{
	{"fault", "faults, where a storm or a swarm counts as one"},
	{"recorded-call", "calls that the history's checkers read"},
	{"unknown-outcome", "recorded writes whose outcome stayed unknown"},
	{"fenced-write", "writes that were rejected because their lease had a new owner"},
	{"new-leader", "terms that had a leader"},
	{"fast-election", "leaders that were elected because their predecessor's connections had closed"},
	{"false-alarm", "fast elections that had deposed a living leader, and were suspended"},
	{"deposed-read", "reads from a node that still served after its successor's first write"},
	{"snapshot", "snapshots that were written"},
	{"snapshot-sent", "snapshots that a follower received"},
	{"torn-append", "appends of which a crash left only some parts"},
	{"watchdog-exit", "leaders that exited because Raft was stuck"},
	{"clock-alarm", "alarms about a clock that had jumped"},
	{"standby", "faults in a cluster with a distant standby"},
	{"log-expired", "compactions that the maximum log age caused"},
}

// jobSituations do not occur in consensus runs.
var jobSituations = [][2]string{
	{"job", "plain jobs that completed"},
	{"state-full", "calls that a full state rejected"},
	{"job-expired", "jobs that retention deleted after their period"},
	{"job-deleted-early", "successful jobs that retention deleted to make room"},
	{"step-rerun", "steps of plain jobs that ran again under another lease"},
	{"workflow-completed", "generated workflows that completed"},
	{"workflow-failed", "generated workflows that failed"},
	{"workflow-cancelled", "generated workflows that were canceled"},
	{"workflow-repaired", "generated workflows that completed after a continue"},
	{"workflow-resumed", "attempts that resumed a workflow from memory"},
	{"received-signal", "signals that a workflow received"},
	{"received-question", "answers that a generated workflow received"},
	{"received-child", "results of children that a workflow received"},
	{"received-sql", "SQL steps that committed"},
	{"received-once", "at-most-once steps that succeeded"},
	{"received-limited", "steps that succeeded under a concurrency limit"},
	{"received-cleanup", "cleanups that ran to their end"},
	{"approval-race", "approvals that two callers answered at once"},
	{"budget-raised", "exhausted budgets that were raised while their job waited"},
	{"budget-exhausted", "jobs that exhausted their budget, had a failure job, and were continued"},
	{"handler-rejects", "continues that an open failure handler prevented"},
}

// consensusSituations occur only in consensus runs.
var consensusSituations = [][2]string{
	{"checked-write", "acknowledged writes that later reads had to see"},
	{"checked-read", "reads that saw the last acknowledged write"},
	{"lock", "grants of a lock or a slot"},
	{"lock-slot", "grants of a slot"},
	{"lock-mixed", "grants of a slot beside a holder that had asked for another number of slots"},
	{"lock-canceled", "waits for a lock that were canceled"},
	{"lock-deleted", "grants of a temporary lock after its deletion"},
	{"lock-observed", "changes of a holder that an observer saw"},
	{"crash-in-write", "crashes just before or after a write to a store"},
	{"stall-in-write", "stalls just before or after a write to a store"},
	{"delayed-message", "Raft messages that a swarm delayed"},
	{"duplicate-message", "Raft requests that were sent again later"},
	{"member-replaced", "members that were replaced during a swarm"},
}

// Situations returns every situation of a run with jobs, with its count.
func Situations(counts map[string]int) coverage.Counts { return Options{}.Situations(counts) }

// Situations returns every situation that can occur with these options, with its count.
func (o Options) Situations(counts map[string]int) (all coverage.Counts) {
	own, flags := jobSituations, "--time 1h --runs 10"
	if o.Consensus {
		own, flags = consensusSituations, "--consensus --runs 20"
	}
	for _, s := range slices.Concat(situations, own) {
		situation := coverage.Situation{Name: s[0], Counted: s[1], Flags: flags}
		all = append(all, coverage.Count{Situation: situation, Times: counts[situation.Name]})
	}
	return all
}

// countHistory counts the situations that the history shows.
func (s *simulation) countHistory(h *history.History) {
	s.add("recorded-call", len(h.Ops))
	for _, op := range h.Ops {
		if op.Outcome == history.Unknown && !history.IsRead(op.Call) {
			s.count("unknown-outcome")
		}
		if op.Answer.Code == registry.CodeFenced {
			s.count("fenced-write")
		}
	}
	// Each replay reports the same events again.
	distinct := make(map[[3]string]bool)
	for _, r := range h.SDK.Reports {
		if r.Type == history.ReportReceived {
			distinct[[3]string{"received-" + r.Kind, r.Job, r.Call}] = true
		}
		if r.Resumed() {
			distinct[[3]string{"workflow-resumed", r.Job, fmt.Sprint(r.Token)}] = true
		}
	}
	for event := range distinct {
		s.count(event[0])
	}
}
