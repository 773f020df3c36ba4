package rules

import (
	"cmp"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// ValidateFilter checks a list filter. Spec 3.20.
func ValidateFilter(f registry.ProcessListFilter) error {
	if f.Status != 0 && !f.Status.Known() {
		return invalid("filter.status", "status filter %q is not known", f.Status)
	}
	if err := cmp.Or(ValidateString("filter.kind", f.Kind), validateLabels("filter.labels", f.Labels),
		validateStrings(text{"filter.id_prefix", f.IDPrefix}, text{"filter.owner", f.Owner}, text{"filter.caused_by", f.CausedBy}, text{"filter.code", f.Code})); err != nil {
		return err
	}
	return checkOptional("filter.definition", f.Definition)
}

// ValidateQuery checks the query of a search. Spec 5.49.
func ValidateQuery(q registry.ProcessQuery) error {
	if q.Order != 0 && !q.Order.Known() {
		return invalid("query.order", "order %q is not known", q.Order)
	}
	return ValidateFilter(q.Filter)
}

// The codes with which package work ends a job whose handler has not chosen one.
const (
	FailureHandler     = "handler_failed"
	FailurePanic       = "panic"
	FailureOutput      = "output_refused"
	FailureCannotWait  = "cannot_wait"
	FailureStepChanged = "step_changed"
)

// Unforeseen tells a failure that happened to a program from one that it has chosen, such as a
// refused approval. Spec 5.49.
func Unforeseen(failure *registry.ProcessAwaitOutput) bool {
	switch failure.Class {
	case registry.ClassInternal, registry.ClassUnavailable, registry.ClassResourceLimit, registry.ClassTimeout:
		return true
	}
	return slices.Contains([]string{FailureHandler, FailurePanic, FailureOutput, FailureCannotWait, FailureStepChanged}, failure.Code)
}

// within tells whether a time is between two bounds, of which 0 is none.
func within(ms, since, until uint64) bool { return ms >= since && (until == 0 || ms < until) }

// FailureCode is the code of the failure with which a process has ended, or of its
// last failed attempt while it runs. It is empty without such a failure.
func FailureCode(r *registry.ProcessRecord) string {
	switch output, last := r.Status.AwaitOutput, r.Runs.LastFailure; {
	case output != nil:
		return output.Code
	case last != nil:
		return last.Code
	}
	return ""
}

// MatchesFilter tells whether a record is selected, as far as the record tells: not
// by its owner, its end, and whether it is stuck. A filter with a definition,
// even null, never matches a record without one. Spec 3.20.
func MatchesFilter(f registry.ProcessListFilter, r *registry.ProcessRecord) bool {
	status := f.Status
	if status == 0 {
		status = registry.StatusRunning
	}
	if status != registry.StatusAny && registry.ProcessState(status) != r.Status.State {
		return false
	}
	if f.Waiting != nil && *f.Waiting != (r.Wait != nil) {
		return false
	}
	if f.Kind != "" && f.Kind != r.Identity.Kind {
		return false
	}
	if !strings.HasPrefix(r.ID, f.IDPrefix) || !within(r.CreatedAtMs, f.RegisteredSinceMs, f.RegisteredUntilMs) {
		return false
	}
	if cause := r.Provenance.CausedBy; f.CausedBy != "" && (cause == nil || cause.ProcessID != f.CausedBy) {
		return false
	}
	if f.Code != "" && f.Code != FailureCode(r) {
		return false
	}
	for _, label := range f.Labels {
		if !slices.Contains(r.Policy.Labels, label) {
			return false
		}
	}
	// This comparison is slow, so it comes last.
	return len(f.Definition) == 0 || !jsontext.Absent(r.Identity.Definition) && registry.EqualJSON(f.Definition, r.Identity.Definition)
}
