package chaos

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// checkRounds runs every check on every round. The first round is the fault-free baseline that the
// others are compared with.
func checkRounds(o *Options, rounds []*history) *Verdict {
	v := &Verdict{Rounds: len(rounds) - 1, Seed: o.Seed, Findings: []Finding{}}
	v.checks = o.checks()
	expectations, results := newExpectations(rounds[0]), newResultChecker(rounds)
	type cause struct {
		check Check
		kind  string
	}
	withoutFaults := make(map[cause]bool)
	for _, h := range rounds {
		j := &roundChecker{history: h, expectations: expectations, paid: h.paymentsByJob(), offspring: h.scheduleOffspring(), kinds: make(map[string]string)}
		for _, job := range h.jobs {
			j.kinds[job.ID] = job.Identity.Kind
		}
		j.checkPayments()
		j.checkReplays()
		j.checkOutcomes()
		j.checkResults(results, o.StrictResults)
		j.checkCounts()
		j.checkLateWork()
		j.checkWorkers()
		j.checkInvariant()
		if o.Locks {
			j.checkLocks(rounds[0].locks)
		}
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
	if o.Locks {
		v.Locks = len(rounds[0].locks.byName)
	}
	v.Findings = accept(slices.Concat(v.Findings, results.notes(), notes(o, rounds, v.Jobs)), o.Accept)
	order := []Level{LevelFault, LevelAccepted, LevelNote}
	slices.SortStableFunc(v.Findings, func(a, b Finding) int {
		return cmp.Compare(slices.Index(order, a.Level), slices.Index(order, b.Level))
	})
	return v
}

// expected describes how the jobs of one class behaved in the baseline.
type expected struct {
	// count includes the jobs that may descend from scheduled jobs, and certain does not.
	// Neither includes the spawned children.
	count, certain, spawned int
	states                  map[registry.ProcessState]bool
	// most is the maximum number of payments per job, by payment name. fewest is the minimum for a
	// completed job, across all names.
	most   map[string]int
	fewest int
}

// jobClass matches jobs across rounds, in which their IDs may differ. An empty input stands for all
// jobs of the kind.
type jobClass struct{ kind, input string }

func (j job) class() jobClass {
	in := j.Input
	return jobClass{j.Identity.Kind, fmt.Sprintf("%s %s %s %s %s", in.Call, in.Payload, in.CreateRequest, in.TurnInput, in.Metadata)}
}

// expectations summarizes the baseline round.
type expectations struct {
	classes map[jobClass]*expected
	// submitted counts the jobs that were not submitted by a worker.
	submitted int
}

func newExpectations(h *history) expectations {
	m, paid := expectations{classes: make(map[jobClass]*expected), submitted: h.submittedFromOutside()}, h.paymentsByJob()
	offspring, parents := h.scheduleOffspring(), h.parents()
	for _, j := range h.jobs {
		for _, s := range []jobClass{j.class(), {kind: j.Identity.Kind}} {
			u := m.classes[s]
			if u == nil {
				u = &expected{states: make(map[registry.ProcessState]bool), most: make(map[string]int)}
				m.classes[s] = u
			}
			if j.Status.State == registry.StateCompleted && (!u.states[registry.StateCompleted] || len(paid[j.ID]) < u.fewest) {
				u.fewest = len(paid[j.ID])
			}
			u.states[j.Status.State] = true
			switch {
			case j.Parent != nil:
				u.spawned++
			case s.input == "" && h.scheduled[parents[j.ID]]:
				// No round counts such a child. In the total of its kind, it would hide a duplicate.
			case offspring[j.ID]:
				u.count++
			default:
				u.count, u.certain = u.count+1, u.certain+1
			}
			for name, payments := range byName(paid[j.ID]) {
				u.most[name] = max(u.most[name], len(payments))
			}
		}
	}
	return m
}

// of returns what is expected of a job. A kind that appears only under faults must complete.
func (m expectations) of(j job) *expected {
	return cmp.Or(m.classes[j.class()], m.classes[jobClass{kind: j.Identity.Kind}], &expected{states: map[registry.ProcessState]bool{registry.StateCompleted: true}})
}

// roundChecker collects the findings of one round.
type roundChecker struct {
	*history
	expectations expectations
	// paid holds the payments that took effect, and kinds the job kinds, both by job ID.
	paid  map[string][]*payment
	kinds map[string]string
	// offspring holds the IDs of the jobs that may descend from scheduled jobs.
	offspring map[string]bool
	findings  []Finding
}

func (j *roundChecker) add(level Level, check Check, subject, kind string, at time.Duration, format string, args ...any) {
	j.findings = append(j.findings, Finding{
		Level: level, Check: check, Subject: subject, Kind: kind, Text: fmt.Sprintf(format, args...), Round: j.number, AtMs: at.Milliseconds(),
	})
}

// addUnknown adds a note that a check was off for a subject in this round.
func (j *roundChecker) addUnknown(check Check, subject, kind, format string, args ...any) {
	j.add(LevelNote, check, subject, kind, j.to, format, args...)
	j.findings[len(j.findings)-1].NotKnown = true
}

// addForJob adds a finding, timestamped with the end of the job's last attempt.
func (j *roundChecker) addForJob(level Level, check Check, job job, format string, args ...any) {
	at := j.to
	if attempts := j.byJob[job.ID]; len(attempts) > 0 {
		at = j.held(attempts[len(attempts)-1]).to
	}
	j.add(level, check, job.ID, cmp.Or(job.Identity.Kind, noKind), at, format, args...)
}

// checkInvariant reports a failure of --check, with what is needed to explain it.
func (j *roundChecker) checkInvariant() {
	if j.checkFailure == nil {
		return
	}
	j.add(LevelFault, checkInvariant, "--check", "--check", j.to, "failed after %s (%v)", roundName(j.number), j.checkFailure)
	details := fmt.Sprintf("Output of --check after %s:\n%s\n", roundName(j.number), cmp.Or(strings.TrimSpace(j.checkOutput), "(none)"))
	if len(j.faults) > 0 {
		details += "Faults of that round:\n"
	}
	for _, f := range j.faults {
		details += fmt.Sprintf("at %s, for %s: %s\n", seconds(f.from), seconds(f.to-f.from), f.text)
	}
	j.findings[len(j.findings)-1].Details = details
}

// noKind groups the findings about jobs whose kind is not known.
const noKind = "-"

func (j *roundChecker) kindOf(job string) string { return cmp.Or(j.kinds[job], noKind) }
