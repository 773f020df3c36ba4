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

// byName groups payments that took effect. Within a group, each has a distinct key or none.
func byName(payments []*payment) map[string][]*payment {
	groups := make(map[string][]*payment)
	for _, p := range payments {
		groups[p.name] = append(groups[p.name], p)
	}
	return groups
}

func (h *history) spoiled() int {
	return countFunc(h.payments, func(p *payment) bool { return p.spoiled != "" })
}

func (j *roundChecker) checkPayments() {
	wants, classes := make(map[string]*expected), make(map[string]jobClass)
	for _, job := range j.jobs {
		wants[job.ID], classes[job.ID] = j.expectations.of(job), job.class()
	}
	for _, id := range slices.Sorted(maps.Keys(j.paid)) {
		j.checkKeys(id, wants[id])
		if wants[id] == nil && !j.scheduled[id] {
			j.addUnknown(checkNotPaid, id, noKind, "was paid but is not the ID of a job, so missing payments cannot be detected")
		}
	}
	// A job that reused another job's key counts as paid, because the service reported success.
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
			// Jobs that represent the same operation share a key on purpose.
			level, own, other := LevelNote, classes[p.job], classes[payer[key]]
			if own.kind == other.kind && own.input != other.input {
				level = LevelFault
			}
			j.add(level, checkNotPaid, p.job, j.kindOf(p.job), p.at, "reused the idempotency key %s of %s, so its own payment was not made", p.key, payer[key])
		}
	}
	for _, job := range j.jobs {
		switch paid, wanted := len(j.paid[job.ID])+len(answered[job.ID]), wants[job.ID].fewest; {
		case job.Status.State != registry.StateCompleted || paid >= wanted:
		case job.deniedPermit() != "":
			j.addForJob(LevelNote, checkNotPaid, job, "completed with %s, but with %d in the baseline: %s", counted(paid, "payment"), wanted, job.deniedPermit())
		default:
			j.addForJob(LevelFault, checkNotPaid, job, "completed with %s, but with %d in the baseline. If the worker has a database, --submit must reset it", counted(paid, "payment"), wanted)
		}
	}
}

// checkKeys checks the payments of one job. u is nil for a scheduled job or an unknown ID.
func (j *roundChecker) checkKeys(id string, u *expected) {
	if i := slices.IndexFunc(j.paid[id], func(p *payment) bool { return p.key == "" }); i >= 0 {
		j.add(LevelFault, checkNoKey, id, j.kindOf(id), j.paid[id][i].at, "was paid without an idempotency key: send the Idempotency-Key header")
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
			j.add(LevelNote, checkPaidTwice, id, j.kindOf(id), at, "was paid %d times in the baseline, so that many payments are allowed: %s", len(keys), some(keys))
		case len(keys) > j.expectations.paymentsAllowed(u, name):
			j.add(LevelFault, checkPaidTwice, id, j.kindOf(id), at, "was paid %d times (duplicate side effect): %s", len(keys), some(keys))
		}
	}
}

// paymentsAllowed returns the most payments under name that a job of the class made in the
// baseline. For a job without a class, it is the maximum over all classes.
func (m expectations) paymentsAllowed(u *expected, name string) int {
	if u != nil {
		return u.most[name]
	}
	most := 0
	for _, u := range m.classes {
		most = max(most, u.most[name])
	}
	return most
}
