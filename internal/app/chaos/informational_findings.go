package chaos

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// notes returns the informational findings, aggregated over all rounds with faults.
func notes(o *Options, rounds []*history, jobs int) []Finding {
	faulty := rounds[1:]
	if o.Locks {
		return slices.Concat(standstills(faulty), lockNotes(rounds), notTried(o, evidenceOf(rounds)))
	}
	return slices.Concat(repeatedSteps(faulty, jobs), repeatedHandlers(faulty, jobs), standstills(faulty), uninterruptedSteps(rounds), scheduleNotes(rounds), notKnown(o, rounds))
}

func note(check Check, subject, format string, args ...any) Finding {
	return Finding{Level: LevelNote, Check: check, Subject: subject, Text: fmt.Sprintf(format, args...)}
}

// unknownNote returns a note that a check has no evidence.
func unknownNote(check Check, subject, format string, args ...any) Finding {
	f := note(check, subject, "not known: "+format, args...)
	f.NotKnown = true
	return f
}

// repeatedSteps reports which steps reran, and whether their payments could be deduplicated.
func repeatedSteps(rounds []*history, jobs int) (found []Finding) {
	type tally struct{ jobs, paying, otherKeys int }
	tallies := make(map[string]tally)
	for _, h := range rounds {
		requests := make(map[string][]*payment)
		for _, p := range h.payments {
			requests[p.job] = append(requests[p.job], p)
		}
		for job, attempts := range h.byJob {
			for name, keys := range keysOfRepeats(attempts, requests[job]) {
				t := tallies[name]
				t.jobs++
				if keys != noRequests {
					t.paying++
				}
				if keys == otherKeys {
					t.otherKeys++
				}
				tallies[name] = t
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(tallies)) {
		t, keys := tallies[name], ", and sent the same key each time"
		if t.paying == 0 {
			keys = "; no payment can be attributed to it, so it is not known whether a rerun is safe"
		} else if t.otherKeys > 0 {
			keys = fmt.Sprintf(", and in %d of them with a different key or none", t.otherKeys)
		}
		found = append(found, note(checkBeganAgain, fmt.Sprintf("step %q", name), "reran in %d of %s%s", t.jobs, counted(jobs, "job"), keys))
	}
	return found
}

// repeatKeys classifies how the runs of a step used idempotency keys, from best to worst.
type repeatKeys int

const (
	noRequests repeatKeys = iota
	sameKeys
	otherKeys
)

// keysOfRepeats classifies each step of one job that ran more than once.
func keysOfRepeats(attempts []*attempt, requests []*payment) map[string]repeatKeys {
	runs := make(map[place][][]string)
	for _, a := range attempts {
		for _, s := range a.steps {
			var keys []string
			for _, p := range requests {
				if p.worker == a.worker && a.onlyStepAt(s, p.at) {
					keys = append(keys, p.key)
				}
			}
			runs[s.place] = append(runs[s.place], slices.Compact(keys))
		}
	}
	repeats := make(map[string]repeatKeys)
	for at, keys := range runs {
		if len(keys) < 2 {
			continue
		}
		// An interrupted run sends only a prefix of the keys of a complete one.
		longest, use := slices.MaxFunc(keys, func(a, b []string) int { return len(a) - len(b) }), noRequests
		if len(longest) > 0 {
			use = sameKeys
		}
		if slices.ContainsFunc(keys, func(run []string) bool {
			return slices.ContainsFunc(run, func(key string) bool { return key == "" || !slices.Contains(longest, key) })
		}) {
			use = otherKeys
		}
		repeats[at.name] = max(repeats[at.name], use)
	}
	return repeats
}

// onlyStepAt reports whether s was running at the given time, and no other step was except those
// around it. Otherwise a request at that time may come from an inner or a concurrent step.
func (a *attempt) onlyStepAt(s *step, at time.Duration) bool {
	running := func(s *step) bool { return at >= s.from && (s.to == 0 || at <= s.to) }
	return running(s) && !slices.ContainsFunc(a.steps, func(other *step) bool {
		return other.name != s.name && running(other) && !strings.HasPrefix(s.name, other.name+"/")
	})
}

// repeatedHandlers reports how many jobs of a kind needed another attempt, and why.
func repeatedHandlers(rounds []*history, jobs int) (found []Finding) {
	again, reasons := make(map[string]int), make(map[string]map[string]int)
	for _, h := range rounds {
		for _, j := range h.jobs {
			kind, repeated := j.Identity.Kind, false
			if reasons[kind] == nil {
				reasons[kind] = make(map[string]int)
			}
			for _, lease := range j.Runs.PastLeases[:max(0, len(j.Runs.PastLeases)-1)] {
				if reason := h.whyEnded(j.ID, lease); reason != "" {
					reasons[kind][reason]++
					repeated = true
				}
			}
			if repeated {
				again[kind]++
			}
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(again)) {
		var why []string
		for _, reason := range slices.Sorted(maps.Keys(reasons[kind])) {
			why = append(why, fmt.Sprintf("%d after %s", reasons[kind][reason], reason))
		}
		found = append(found, note(checkBeganAgain, fmt.Sprintf("handler %q", kind), "reran in %d of %s: %s", again[kind], counted(jobs, "job"), strings.Join(why, ", ")))
	}
	return found
}

// whyEnded names the fault or failure that ended a lease, or returns "" if the job only suspended.
func (h *history) whyEnded(job string, lease registry.PastLease) string {
	i := slices.IndexFunc(h.byJob[job], func(a *attempt) bool { return a.fencingToken == lease.FencingToken })
	silent := lease.Code == registry.FailureLeaseExpired || lease.Code == registry.FailureHolderDied
	if lease.Code != "" && !silent {
		return fmt.Sprintf("the failure %q", lease.Code)
	}
	cause := ""
	if silent {
		cause = "lease expiry"
	}
	for _, f := range h.faults {
		if i < 0 || h.held(h.byJob[job][i]).overlap(f.span) == 0 {
			continue
		}
		if f.worker == h.byJob[job][i].worker && (silent || f.name == deploy) {
			return f.name
		}
		if f.worker == nil && silent {
			cause = f.name
		}
	}
	return cause
}

// standstills names the faults that caused the longest stalls. The HTML report lists all of them.
func standstills(rounds []*history) []Finding {
	longest := make(map[string]time.Duration)
	for _, h := range rounds {
		for _, f := range h.faults {
			longest[f.name] = max(longest[f.name], h.standstill(f))
		}
	}
	var times []string
	for _, name := range slices.SortedFunc(maps.Keys(longest), func(a, b string) int { return cmp.Or(cmp.Compare(longest[b], longest[a]), cmp.Compare(a, b)) }) {
		times = append(times, fmt.Sprintf("%s after %s", seconds(longest[name]), name))
	}
	if times == nil {
		return nil
	}
	return []Finding{note(checkStandstill, "work", "stalled for at most %s", some(times))}
}

// evidence records which situations a run exercised.
type evidence struct {
	payments, handlers, lostInHandler, takeovers, sharedHost bool
	refused, unfenced                                        int
	injected                                                 map[string]bool
}

func evidenceOf(rounds []*history) evidence {
	e := evidence{injected: make(map[string]bool)}
	for _, h := range rounds {
		e.payments = e.payments || len(h.payments) > 0
		e.refused, e.unfenced = e.refused+h.refused, e.unfenced+len(h.unfenced)
		e.injected[badAnswers] = e.injected[badAnswers] || h.spoiled() > 0
		for _, f := range h.faults {
			e.injected[f.name] = true
		}
		for _, a := range h.attempts {
			e.handlers, e.lostInHandler = e.handlers || a.handler.from != 0, e.lostInHandler || a.lost != 0
			next := h.successor(a)
			e.takeovers = e.takeovers || next != nil && (a.released == 0 || a.released > next.granted) && a.worker.to > next.granted
		}
		hosts := make(map[string]bool)
		for _, w := range h.workers {
			e.sharedHost, hosts[w.hostID] = e.sharedHost || hosts[w.hostID], w.hostID != ""
		}
	}
	return e
}

// notKnown lists the checks for which the run has no evidence. Omitting them would read as a pass.
func notKnown(o *Options, rounds []*history) (found []Finding) {
	e := evidenceOf(rounds)
	unknown := func(unless bool, check Check, subject, why string) {
		if !unless {
			found = append(found, unknownNote(check, subject, "%s", why))
		}
	}
	if e.refused > 0 {
		found = append(found, note(checkLateWrite, "late writes", "rejected by fencing: %d", e.refused))
	}
	if e.unfenced > 0 {
		found = append(found, note(checkLateWrite, "writes", "without a fencing token: %d. The cluster cannot reject these if they arrive late", e.unfenced))
	}
	unknown(e.payments, checkPaidTwice, "payments", "no worker called $HOLDFAST_EFFECTS")
	unknown(e.handlers, checkBeganAgain, "steps", "the worker does not report when a handler or a step starts")
	if e.handlers {
		unknown(e.lostInHandler, checkWentOn, "lost leases", "no handler was running when its lease was lost; use a shorter lease TTL")
	} else {
		unknown(false, checkWentOn, "lost leases", "the worker does not report when a handler returns, so only late payments were checked")
	}
	unknown(e.takeovers, checkLateWrite, "late writes", "no job was taken over from a worker that was still running")
	unknown(rounds[0].asksForWork(), checkHangs, "hanging workers", "the worker does not poll for jobs with ClaimNext")
	if e.sharedHost && !o.SameHost {
		found = append(found, note(checkCoverage, "workers", "were treated as sharing one host: their client ignores $HOLDFAST_MACHINE"))
	}
	return append(found, notTried(o, e)...)
}

func notTried(o *Options, e evidence) (found []Finding) {
	if missing := slices.DeleteFunc(slices.Clone(o.Faults), func(name string) bool { return e.injected[name] || name == badAnswers && !e.payments }); len(missing) > 0 {
		f := note(checkCoverage, "not tried", "%s: increase --time", strings.Join(missing, ", "))
		f.NotKnown = true
		found = append(found, f)
	}
	return found
}
