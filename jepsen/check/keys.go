package check

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// keyModel checks the submissions and attempts under one key. Spec A35.
type keyModel struct {
	key history.Key
	// jobs are in the order of their submission.
	jobs []*jobOfKey
	// named has the job that each submission created or was merged into, by its number.
	named map[int]*jobOfKey
	found []Violation
}

// jobOfKey is a job that an acknowledged submission created.
type jobOfKey struct {
	id string
	// input is the number of the submission whose input it must have.
	input int
	// last is the last submission that named it, other than a repeat. afterRevision had been
	// acknowledged before that was sent.
	last          history.Submission
	afterRevision uint64
	// record is nil if the run ended before the jobs were read.
	record   *registry.ProcessRecord
	attempts []history.Attempt
}

// checkKeys checks unique, debounce and serial keys. checkWorkers checks that their jobs finish.
func checkKeys(v *view) (violations []Violation, checked, _ string) {
	if len(v.Submissions) == 0 {
		return nil, "nothing: no job was submitted with a key", ""
	}
	records := make(map[string]*registry.ProcessRecord)
	for _, j := range v.Jobs {
		records[j.ID] = j.Record
	}
	jobs, merged := 0, 0
	for _, key := range history.Keys() {
		m := &keyModel{key: key, named: make(map[int]*jobOfKey)}
		m.replay(v.Submissions)
		m.assign(v.Attempts)
		for _, j := range m.jobs {
			j.record = records[j.id]
		}
		m.checkOrder()
		m.checkHolders()
		violations, jobs, merged = append(violations, m.found...), jobs+len(m.jobs), merged+len(m.named)-len(m.jobs)
	}
	return violations, fmt.Sprintf("%d jobs, %d merged submissions and %d repeats", jobs, merged, len(v.Submissions)-jobs-merged), ""
}

// violated keeps the first violation of each sentence, because later ones mostly follow from it.
func (m *keyModel) violated(sentence Sentence, atNs int64, format string, args ...any) {
	if !slices.ContainsFunc(m.found, func(v Violation) bool { return v.Sentence == sentence }) {
		m.found = append(m.found, Violation{Sentence: sentence, Detail: fmt.Sprintf(format, args...), AtNs: atNs})
	}
}

// replay derives the jobs and their inputs from the responses. A try that arrives after its
// submission was acknowledged is a repeat, so it needs no special case.
func (m *keyModel) replay(submissions []history.Submission) {
	var revision uint64
	for _, s := range submissions {
		if s.Key != m.key {
			continue
		}
		if s.Repeat {
			if j := m.named[s.Number]; j != nil && (s.Job != j.id || s.Input != j.input) {
				m.violated(RepeatsChangeNothing, s.ReturnNs, "expected %s with input %d: %s", j.id, j.input, jsonText(s))
			}
		} else {
			m.submit(s, revision)
		}
		revision = max(revision, s.Revision)
	}
}

func (m *keyModel) submit(s history.Submission, afterRevision uint64) {
	if !s.Merged() {
		m.jobs = append(m.jobs, &jobOfKey{id: s.Job, input: s.Number})
	} else if m.key == history.SerialKey || len(m.jobs) == 0 || m.jobs[len(m.jobs)-1].id != s.Job {
		m.violated(UniqueIsAlone, s.ReturnNs, "a submission was merged into a job that cannot hold its key: %s", jsonText(s))
		m.named[s.Number] = nil
		return
	}
	j := m.jobs[len(m.jobs)-1]
	m.named[s.Number], j.last, j.afterRevision = j, s, afterRevision
	if m.key == history.DebounceKey {
		j.input = s.Number
	}
	if s.Input != j.input {
		m.violated(RunsGetTheirInput, s.ReturnNs, "expected input %d: %s", j.input, jsonText(s))
	}
}

// assign gives the jobs their attempts, in the order of the fencing tokens, and checks their inputs.
func (m *keyModel) assign(attempts []history.Attempt) {
	for _, a := range slices.SortedFunc(slices.Values(attempts), func(a, b history.Attempt) int { return cmp.Compare(a.Token, b.Token) }) {
		if a.Keyed.Key != m.key {
			continue
		}
		j, acknowledged := m.named[a.Keyed.Number]
		switch i := slices.IndexFunc(m.jobs, func(j *jobOfKey) bool { return j.id == a.Job }); {
		case i >= 0:
			j = m.jobs[i]
			j.attempts = append(j.attempts, a)
			// The last submission has an unknown outcome, so it may have been debounced into the last job.
			mayBeLast := !acknowledged && m.key == history.DebounceKey && i == len(m.jobs)-1
			if a.Keyed.Number != j.input && !mayBeLast {
				m.violated(RunsGetTheirInput, a.BeganNs, "expected input %d: %s", j.input, jsonText(a))
			}
		case j != nil:
			m.violated(RepeatsChangeNothing, a.BeganNs, "a submission that was merged into %s also has a job of its own: %s", j.id, jsonText(a))
		}
	}
}

// checkOrder checks that each job is dispatched only after the last dispatch of the earlier ones, and
// starts only when they no longer trust their leases. A superseded attempt may start or have effects
// at any time, but its token is old and it does not trust its lease.
func (m *keyModel) checkOrder() {
	sentence := SerialRunsInOrder
	if m.key == history.UniqueKey {
		sentence = UniqueIsAlone
	} else if !m.key.IsSerial() {
		return
	}
	var lastLeased, lastHeld history.Attempt
	for _, j := range m.jobs {
		for _, a := range j.attempts {
			if a.Token < lastLeased.Token {
				m.violated(sentence, max(a.BeganNs, lastLeased.BeganNs), "%s was dispatched before %s", jsonText(a), jsonText(lastLeased))
			} else if a.BeganNs <= lastHeld.HeldNs {
				m.violated(sentence, a.BeganNs, "%s started while %s held its lease", jsonText(a), jsonText(lastHeld))
			}
		}
		for _, a := range j.attempts {
			if a.Token > lastLeased.Token {
				lastLeased = a
			}
			if a.HeldNs > lastHeld.HeldNs {
				lastHeld = a
			}
		}
	}
}

// checkHolders checks that each job held its key until the next one was created, and no longer
// than it should. The record of a finished job has the revision at which it finished.
func (m *keyModel) checkHolders() {
	for i, j := range m.jobs {
		if m.key == history.DebounceKey || m.key == history.UntilStartedKey {
			m.checkRunFollows(j)
		}
		if j.record == nil || m.key == history.SerialKey {
			continue
		}
		finished := j.record.Status.State.Terminal()
		if finished && j.record.Revision <= j.afterRevision {
			m.violated(UniqueIsAlone, j.last.ReturnNs, "%s had finished at revision %d: %s", j.id, j.record.Revision, jsonText(j.last))
		}
		if i+1 == len(m.jobs) || m.jobs[i+1].record == nil {
			continue
		}
		switch next := m.jobs[i+1].record; {
		case m.key == history.UniqueKey && (!finished || j.record.Revision > next.Life):
			m.violated(UniqueIsAlone, m.jobs[i+1].last.ReturnNs, "%s was created at revision %d, but %s was unfinished until %d", next.ID, next.Life, j.id, j.record.Revision)
		case firstClaimMs(j.record) > next.CreatedAtMs:
			m.violated(UniqueIsAlone, m.jobs[i+1].last.ReturnNs, "%s was created at %d, but %s was not claimed until %d", next.ID, next.CreatedAtMs, j.id, firstClaimMs(j.record))
		}
	}
}

// firstClaimMs returns the time of a job's first lease grant on the cluster's clock, or 0 if the
// record may no longer list it.
func firstClaimMs(r *registry.ProcessRecord) uint64 {
	// A stopping worker releases an unstarted job without a past lease. Only the start shows that claim.
	if leases := r.Runs.PastLeases; r.FirstStarted != nil && len(leases) > 0 && r.FirstStarted.StartedAtMs < leases[0].ClaimedAtMs {
		return r.FirstStarted.StartedAtMs
	}
	if leases := r.Runs.PastLeases; len(leases) > 0 && len(leases) < registry.MaxPastLeases {
		return leases[0].ClaimedAtMs
	}
	return 0
}

// checkRunFollows checks that a job ran, and only after the last submission that named it was sent.
func (m *keyModel) checkRunFollows(j *jobOfKey) {
	if j.record != nil && len(j.attempts) == 0 {
		m.violated(NoSubmissionIsLost, 0, "%s never ran: %s", j.id, jsonText(j.last))
	}
	for _, a := range j.attempts {
		if a.BeganNs < j.last.InvokeNs {
			m.violated(NoSubmissionIsLost, j.last.ReturnNs, "%s was merged into a job that had started: %s", jsonText(j.last), jsonText(a))
		}
	}
}
