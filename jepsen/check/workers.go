package check

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// workers has the history of the workers of package work, by job.
type workers struct {
	// attempts at each job are in the order of their tokens.
	attempts map[string][]history.Attempt
	clicks   map[string][]history.Click
	jobs     map[string]*history.Job
	lives    map[string]history.Life
	// calms are times in which nothing was wrong.
	calms []calm
	// keyOwners has the job and step that used each idempotency key.
	keyOwners map[string][2]string
	found     []Violation
}

// checkWorkers judges each job by a model of one job. What became of the jobs is
// known only in the end.
func checkWorkers(v *view) (violations []Violation, checked, undecided string) {
	w := &workers{
		attempts: make(map[string][]history.Attempt), clicks: make(map[string][]history.Click),
		jobs: make(map[string]*history.Job), lives: make(map[string]history.Life),
		calms: v.calms(), keyOwners: make(map[string][2]string),
	}
	for _, a := range v.Attempts {
		w.attempts[a.Job] = append(w.attempts[a.Job], a)
		w.jobs[a.Job] = &history.Job{ID: a.Job}
	}
	for _, c := range v.Clicks {
		w.clicks[c.Job] = append(w.clicks[c.Job], c)
	}
	for _, l := range v.Lives {
		w.lives[l.Worker] = l
		if l.Error != "" {
			w.violated(WorkersStay, l.EndNs, "%s: %s", l.Worker, l.Error)
		}
	}
	for _, j := range v.Jobs {
		switch {
		case j.Record != nil:
			w.jobs[j.ID] = &j
		case j.TimeMs == 0:
			w.violated(JobsEndOnce, 0, "job %s does not exist", j.ID)
		}
	}
	w.judgeSchedule(v)
	for _, id := range slices.Sorted(maps.Keys(w.jobs)) {
		slices.SortFunc(w.attempts[id], func(a, b history.Attempt) int {
			return cmp.Or(cmp.Compare(a.Token, b.Token), cmp.Compare(a.BeganNs, b.BeganNs))
		})
		w.judge(w.jobs[id])
	}
	well := 0
	for name := range w.lives {
		if w.undisturbed(name) {
			well++
		}
	}
	if len(v.Jobs) == 0 && len(v.Attempts) == 0 {
		return w.found, fmt.Sprintf("%d workers, %d of them fault-free", len(v.Lives), well), ""
	}
	return w.found, fmt.Sprintf("%d attempts of %d jobs with %d named steps, on %d workers, %d of them fault-free",
		len(v.Attempts), len(v.Jobs), len(w.keyOwners), len(v.Lives), well), ""
}

func (w *workers) violated(sentence Sentence, atNs int64, format string, args ...any) {
	v := violated(sentence, format, args...)
	v.AtNs = atNs
	w.found = append(w.found, v)
}

// undisturbed tells whether nothing was wrong as long as a worker lived. Then each of its
// leases ended as it wanted.
func (w *workers) undisturbed(worker string) bool {
	life, known := w.lives[worker]
	return known && !life.Lost && life.Error == "" && slices.ContainsFunc(w.calms, func(c calm) bool { return c.fromNs <= life.BeganNs && life.EndNs <= c.toNs })
}

// judgeLeases judges how leases of a job have ended, as far as its record tells.
func (w *workers) judgeLeases(runs registry.ProcessRuns, attempts []history.Attempt) {
	for _, lease := range runs.PastLeases {
		var a history.Attempt
		if i := slices.IndexFunc(attempts, func(a history.Attempt) bool { return a.Token == lease.FencingToken }); i >= 0 {
			a = attempts[i]
		}
		life, well := w.lives[lease.OwnerID], w.undisturbed(lease.OwnerID)
		switch lease.Code {
		case registry.FailureLeaseExpired, registry.FailureHolderDied:
			if well {
				w.violated(LeasesGivenBack, life.EndNs, "%s: %+v, although no fault affected %+v; attempt: %+v", a.Job, lease, life, a)
			}
		case "":
			// The worker gives a job back that fails just when it stops.
			if a.Return == history.Failed && well && life.StopNs-a.ReturnNs > schedulingMs*1e6 {
				w.violated(FailuresCount, a.ReturnNs, "%+v failed, but was not counted as a failure: %+v", a, lease)
			}
		default:
			if a.Return != history.Failed || a.Code != lease.Code {
				w.violated(FailuresCount, a.ReturnNs, "%+v was wrongly counted as a failure: %+v", a, lease)
			}
		}
	}
}

// checkFailureCount checks that only attempts count as failures of a job, and the retries of its
// steps do not. It needs a record that still lists all leases.
func (w *workers) checkFailureCount(j *history.Job) {
	runs, failed := j.Record.Runs, uint64(0)
	for _, lease := range runs.PastLeases {
		if lease.Code != "" {
			failed++
		}
	}
	complete := runs.Attempts <= uint64(len(runs.PastLeases)) && len(runs.PastLeases) < registry.MaxPastLeases
	if runs.Attempts > 0 && complete && runs.Failures > failed {
		w.violated(FailuresCount, 0, "%s has %d failures, but %d failed attempts: %s", j.ID, runs.Failures, failed, jsonText(runs))
	}
}

// judgeEnd judges how a job has ended.
func (w *workers) judgeEnd(j *history.Job, plan history.Plan, attempts []history.Attempt) {
	ends := 0
	for _, e := range j.Events {
		if e.Semantics.Terminal != nil {
			ends++
		}
	}
	var last history.Attempt
	if len(attempts) > 0 {
		last = attempts[len(attempts)-1]
	}
	state, runs, output := j.Record.Status.State, j.Record.Runs, j.Record.Status.AwaitOutput
	var value uint64
	rightly := false
	switch state {
	case registry.StateCompleted:
		rightly = json.Unmarshal(output.Value, &value) == nil && last.Return == history.Completed && value == last.Token
	case registry.StateFailed:
		most := j.Record.Policy.MaxFailures
		rightly = last.Return == history.Final && output.Code == last.Code || plan.Unseen && output.Code == registry.FailureTimeout ||
			most > 0 && runs.Failures >= most && output.Code == runs.LastFailure.Code
	case registry.StateCancelled:
		rightly = plan.Unseen
	}
	if ends != 1 || !rightly {
		w.violated(JobsEndOnce, last.ReturnNs, "%s is %s at the end, with %d terminal events and output %s; last attempt: %+v; %s",
			j.ID, state, ends, jsonText(output), last, jsonText(runs))
	}
}
