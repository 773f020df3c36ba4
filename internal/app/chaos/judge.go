package chaos

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// judge looks at all rounds. The first one has no faults, and is the measure of the others.
func judge(o *Options, rounds []*history) *Verdict {
	v := &Verdict{Rounds: len(rounds) - 1, Seed: o.Seed, Findings: []Finding{}}
	measure := newMeasure(rounds[0])
	type cause struct {
		check Check
		kind  string
	}
	withoutFaults := make(map[cause]bool)
	for _, h := range rounds {
		j := &roundJudge{history: h, measure: measure, paid: h.paymentsByJob(), kinds: make(map[string]string)}
		for _, job := range h.jobs {
			j.kinds[job.ID] = job.Identity.Kind
		}
		j.judgePayments()
		j.judgeEnds()
		j.judgeCounts()
		j.judgeLateWork()
		j.judgeWorkers()
		for _, f := range j.findings {
			if f.Level == LevelFault {
				withoutFaults[cause{f.Check, f.Kind}] = withoutFaults[cause{f.Check, f.Kind}] || h.number == 0
				f.WithoutFaults = withoutFaults[cause{f.Check, f.Kind}]
			}
			v.Findings = append(v.Findings, f)
		}
		if h.number > 0 {
			v.Jobs, v.Faults = v.Jobs+len(h.jobs), v.Faults+len(h.faults)+h.spoiled()
		}
	}
	v.Findings = accept(append(v.Findings, notes(o, rounds, v.Jobs)...), o.Accept)
	order := []Level{LevelFault, LevelAccepted, LevelNote}
	slices.SortStableFunc(v.Findings, func(a, b Finding) int {
		return cmp.Compare(slices.Index(order, a.Level), slices.Index(order, b.Level))
	})
	return v
}

// usual is how jobs of one sort went without faults.
type usual struct {
	count  int
	states map[registry.ProcessState]bool
	// most is the most payments of one job, by their name. fewest is that of a completed job, under all names.
	most   map[string]int
	fewest int
}

// sort tells jobs apart between rounds, whose ids may be random. An empty input stands for all of the kind.
type sort struct{ kind, input string }

func (j job) sort() sort {
	in := j.Input
	return sort{j.Identity.Kind, fmt.Sprintf("%s %s %s %s %s", in.Call, in.Payload, in.CreateRequest, in.TurnInput, in.Metadata)}
}

// measure is the round without faults.
type measure struct {
	sorts map[sort]*usual
	// submitted counts the jobs that no worker has submitted.
	submitted int
}

func newMeasure(h *history) measure {
	m, paid := measure{sorts: make(map[sort]*usual), submitted: h.submittedFromOutside()}, h.paymentsByJob()
	for _, j := range h.jobs {
		for _, s := range []sort{j.sort(), {kind: j.Identity.Kind}} {
			u := m.sorts[s]
			if u == nil {
				u = &usual{states: make(map[registry.ProcessState]bool), most: make(map[string]int)}
				m.sorts[s] = u
			}
			if j.Status.State == registry.StateCompleted && (!u.states[registry.StateCompleted] || len(paid[j.ID]) < u.fewest) {
				u.fewest = len(paid[j.ID])
			}
			u.count, u.states[j.Status.State] = u.count+1, true
			for name, payments := range byName(paid[j.ID]) {
				u.most[name] = max(u.most[name], len(payments))
			}
		}
	}
	return m
}

// of returns the measure for a job. A kind that only faults bring about has to complete.
func (m measure) of(j job) *usual {
	return cmp.Or(m.sorts[j.sort()], m.sorts[sort{kind: j.Identity.Kind}], &usual{states: map[registry.ProcessState]bool{registry.StateCompleted: true}})
}

// roundJudge judges one round.
type roundJudge struct {
	*history
	measure measure
	// paid has the payments that were done, and kinds the kinds, by job.
	paid     map[string][]*payment
	kinds    map[string]string
	findings []Finding
}

func (j *roundJudge) add(level Level, check Check, subject, kind string, at time.Duration, format string, args ...any) {
	j.findings = append(j.findings, Finding{
		Level: level, Check: check, Subject: subject, Kind: kind, Text: fmt.Sprintf(format, args...), Round: j.number, AtMs: at.Milliseconds(),
	})
}

// addForJob dates a finding by the job's last attempt.
func (j *roundJudge) addForJob(level Level, check Check, job job, format string, args ...any) {
	at := j.to
	if attempts := j.byJob[job.ID]; len(attempts) > 0 {
		at = j.held(attempts[len(attempts)-1]).to
	}
	j.add(level, check, job.ID, cmp.Or(job.Identity.Kind, noKind), at, format, args...)
}

// noKind groups the findings about jobs whose kind is not known.
const noKind = "-"

func (j *roundJudge) kindOf(job string) string { return cmp.Or(j.kinds[job], noKind) }
