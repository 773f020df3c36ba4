package chaos

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

func (h *history) paymentsByJob() map[string][]*payment {
	paid := make(map[string][]*payment)
	for _, p := range h.payments {
		if p.done {
			paid[p.job] = append(paid[p.job], p)
		}
	}
	return paid
}

// byName groups payments that were done. So each has another key, or none.
func byName(payments []*payment) map[string][]*payment {
	groups := make(map[string][]*payment)
	for _, p := range payments {
		groups[p.name] = append(groups[p.name], p)
	}
	return groups
}

func (h *history) spoiled() (count int) {
	for _, p := range h.payments {
		if p.spoiled != "" {
			count++
		}
	}
	return count
}

func (j *roundJudge) judgePayments() {
	usuals, sorts := make(map[string]*usual), make(map[string]sort)
	for _, job := range j.jobs {
		usuals[job.ID], sorts[job.ID] = j.measure.of(job), job.sort()
	}
	for _, id := range slices.Sorted(maps.Keys(j.paid)) {
		j.judgeKeys(id, usuals[id])
	}
	// A job whose key another job has used is paid as well: the service has answered so.
	answered, payer := make(map[string]map[[2]string]bool), make(map[[2]string]string)
	for _, p := range j.payments {
		key := [2]string{p.name, p.key}
		if p.done {
			payer[key] = p.job
		} else if p.spoiled != answer500 && payer[key] != p.job && !answered[p.job][key] {
			if answered[p.job] == nil {
				answered[p.job] = make(map[[2]string]bool)
			}
			answered[p.job][key] = true
			// Jobs that stand for the same thing share a key on purpose.
			level, own, other := LevelNote, sorts[p.job], sorts[payer[key]]
			if own.kind == other.kind && own.input != other.input {
				level = LevelFault
			}
			j.add(level, checkNotPaid, p.job, j.kindOf(p.job), p.at, "sent the key %s, which %s had used: nothing was paid for it", p.key, payer[key])
		}
	}
	for _, job := range j.jobs {
		if paid, wanted := len(j.paid[job.ID])+len(answered[job.ID]), usuals[job.ID].fewest; job.Status.State == registry.StateCompleted && paid < wanted {
			j.addForJob(LevelFault, checkNotPaid, job, "has completed with %s; without faults it has %d. If the worker has a database, --submit has to reset it", counted(paid, "payment"), wanted)
		}
	}
}

// judgeKeys judges the payments of one job. u is nil for a job of a schedule, or an id that is no job.
func (j *roundJudge) judgeKeys(id string, u *usual) {
	if i := slices.IndexFunc(j.paid[id], func(p *payment) bool { return p.key == "" }); i >= 0 {
		j.add(LevelFault, checkNoKey, id, j.kindOf(id), j.paid[id][i].at, "was paid without a key: send the header Idempotency-Key")
	}
	groups := byName(j.paid[id])
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		var keys []string
		for _, p := range groups[name] {
			keys = append(keys, fmt.Sprintf("%s from %s", cmp.Or(p.key, "no key"), p.worker.name))
		}
		at := groups[name][len(keys)-1].at
		switch {
		case len(keys) == 1:
		case j.number == 0:
			j.add(LevelNote, checkPaidTwice, id, j.kindOf(id), at, "is paid %d times without faults, so as many count as right: %s", len(keys), some(keys))
		case len(keys) > j.measure.paymentsAllowed(u, name):
			j.add(LevelFault, checkPaidTwice, id, j.kindOf(id), at, "was paid %d times: %s", len(keys), some(keys))
		}
	}
}

// paymentsAllowed is the most payments under a name that a job of the sort had without faults. For a job
// without a sort it is the most of any.
func (m measure) paymentsAllowed(u *usual, name string) int {
	if u != nil {
		return u.most[name]
	}
	most := 0
	for _, u := range m.sorts {
		most = max(most, u.most[name])
	}
	return most
}
