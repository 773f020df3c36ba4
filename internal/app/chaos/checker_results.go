package chaos

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// maxResultShown limits the bytes of a value that a finding quotes.
const maxResultShown = 80

// resultChecker compares the results of completed jobs with the baseline.
//
// A correct handler may return a timestamp or a random ID. The jobs that no fault disturbed are the
// control group: a field that differs in one of them varies by itself, and is ignored for the whole
// kind. Even the remaining differences may be intended, such as the number of the attempt, so they
// fail the run only with [Options.StrictResults].
type resultChecker struct {
	// byID has the baseline by stable ID, and stableIDs those of the spawned children of all rounds.
	byID      map[string]*job
	stableIDs map[string]string
	byClass   map[jobClass][]*job
	// varying holds the paths that vary without faults, and unmatched counts the jobs whose input
	// has no result in the baseline. Both are by kind.
	varying   map[string]map[string]bool
	unmatched map[string]int
}

// difference is a value in a result that is not the same as in the baseline. Its path has the form
// "result.items[].price".
type difference struct {
	path      string
	got, want any
}

func newResultChecker(rounds []*history) *resultChecker {
	c := &resultChecker{byID: make(map[string]*job), byClass: make(map[jobClass][]*job), varying: make(map[string]map[string]bool), unmatched: make(map[string]int)}
	c.stableIDs = stableIDs(rounds)
	for i := range rounds[0].jobs {
		if j := &rounds[0].jobs[i]; j.Status.State == registry.StateCompleted {
			c.byID[cmp.Or(c.stableIDs[j.ID], j.ID)], c.byClass[j.class()] = j, append(c.byClass[j.class()], j)
		}
	}
	for _, h := range rounds[1:] {
		disturbed := h.disturbedJobs()
		for _, j := range h.jobs {
			kind := j.Identity.Kind
			if j.Status.State == registry.StateCompleted && c.byClass[j.class()] == nil {
				c.unmatched[kind]++
			}
			if disturbed[j.ID] {
				continue
			}
			for _, d := range c.differences(j) {
				if c.varying[kind] == nil {
					c.varying[kind] = make(map[string]bool)
				}
				c.varying[kind][d.path] = true
			}
		}
	}
	return c
}

// stableIDs identifies each spawned child, whose own ID is random, by its root and the names below.
func stableIDs(rounds []*history) map[string]string {
	ids := make(map[string]string)
	for _, h := range rounds {
		byAge := slices.SortedFunc(slices.Values(h.jobs), func(a, b job) int { return cmp.Compare(a.Life, b.Life) })
		for _, j := range byAge {
			if j.Parent != nil {
				parent := j.Provenance.CausedBy.ProcessID
				ids[j.ID] = cmp.Or(ids[parent], parent) + "\x00" + j.Parent.Name
			}
		}
	}
	return ids
}

// disturbedJobs returns the IDs of the jobs that a fault may have affected, and of their ancestors.
func (h *history) disturbedJobs() map[string]bool {
	disturbed, parents := make(map[string]bool), h.parents()
	for _, p := range h.payments {
		if p.spoiled != "" {
			disturbed[p.job] = true
		}
	}
	for _, j := range h.jobs {
		if attempts := h.byJob[j.ID]; j.Runs.Failures > 0 || len(attempts) > 1 && slices.ContainsFunc(attempts[:len(attempts)-1], h.struck) {
			disturbed[j.ID] = true
		}
	}
	for _, id := range slices.Collect(maps.Keys(disturbed)) {
		for parent := parents[id]; parent != "" && !disturbed[parent]; parent = parents[parent] {
			disturbed[parent] = true
		}
	}
	return disturbed
}

// differences compares a job with the baseline job that has its input and, if possible, its ID.
func (c *resultChecker) differences(j job) []difference {
	candidates := c.byClass[j.class()]
	if same := c.byID[cmp.Or(c.stableIDs[j.ID], j.ID)]; same != nil && same.class() == j.class() {
		candidates = []*job{same}
	}
	if j.Status.State != registry.StateCompleted || len(candidates) == 0 ||
		slices.ContainsFunc(candidates, func(other *job) bool { return bytes.Equal(other.result(), j.result()) }) {
		return nil
	}
	return compareValues("result", decodeResult(j.result()), decodeResult(candidates[0].result()))
}

func (j *job) result() registry.JSON {
	if j.Status.AwaitOutput == nil {
		return nil
	}
	return j.Status.AwaitOutput.Value
}

func decodeResult(text registry.JSON) (value any) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	_ = decoder.Decode(&value) // the cluster has validated it, and no result counts as null
	return value
}

// compareValues descends only into objects with the same keys and arrays of the same length, so
// that random keys do not become paths.
func compareValues(path string, got, want any) (found []difference) {
	switch got := got.(type) {
	case map[string]any:
		keys := slices.Sorted(maps.Keys(got))
		if want, ok := want.(map[string]any); ok && slices.Equal(keys, slices.Sorted(maps.Keys(want))) {
			for _, key := range keys {
				found = append(found, compareValues(path+"."+key, got[key], want[key])...)
			}
			return found
		}
	case []any:
		if want, ok := want.([]any); ok && len(got) == len(want) {
			for i := range got {
				found = append(found, compareValues(path+"[]", got[i], want[i])...)
			}
			return found
		}
	default:
		if got == want {
			return nil
		}
	}
	return []difference{{path, got, want}}
}

// varies reports whether the path, or a value that contains it, varies without faults.
func (c *resultChecker) varies(kind, path string) bool {
	for !c.varying[kind][path] {
		end := strings.LastIndexAny(path, ".[")
		if end < 0 {
			return false
		}
		path = path[:end]
	}
	return true
}

// checkResults reports the first difference of each job that only a fault can explain.
func (j *roundChecker) checkResults(c *resultChecker, strict bool) {
	if j.number == 0 {
		return
	}
	for _, job := range j.jobs {
		for _, d := range c.differences(job) {
			if c.varies(job.Identity.Kind, d.path) {
				continue
			}
			text := fmt.Sprintf("%s is %s, but %s in the baseline", rules.CutText(d.path, maxResultShown), shownValue(d.got), shownValue(d.want))
			if strict {
				j.addForJob(LevelFault, checkResultDiffers, job, "%s", text)
			} else {
				j.addForJob(LevelNote, checkResultDiffers, job, "%s; --strict-results fails the run for this", text)
				j.findings[len(j.findings)-1].NotKnown = true
			}
			break
		}
	}
}

func shownValue(value any) string {
	text, _ := json.Marshal(value) // it was decoded from JSON
	return rules.CutText(string(text), maxResultShown)
}

// notes says which results were not compared.
func (c *resultChecker) notes() (found []Finding) {
	subject := func(kind string) string { return fmt.Sprintf("results of %q", cmp.Or(kind, noKind)) }
	for _, kind := range slices.Sorted(maps.Keys(c.varying)) {
		if c.varying[kind]["result"] {
			found = append(found, unknownNote(checkResultDiffers, subject(kind), "they vary even in jobs that no fault disturbed"))
		} else {
			paths := rules.CutText(some(slices.Sorted(maps.Keys(c.varying[kind]))), 3*maxResultShown)
			found = append(found, note(checkResultDiffers, subject(kind), "were compared except for what varies even in jobs that no fault disturbed: %s", paths))
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(c.unmatched)) {
		found = append(found, unknownNote(checkResultDiffers, subject(kind), "the baseline has no result for the input of %s", counted(c.unmatched[kind], "job")))
	}
	return found
}
