package rules

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/registry"
)

// ValidateFilter checks a list filter. Spec 3.20.
func ValidateFilter(f registry.ProcessListFilter) error {
	if f.Status != 0 && !f.Status.Known() {
		return invalid("filter.status", "status filter %q is not known", f.Status)
	}
	if f.HandlerVersion != nil && *f.HandlerVersion > MaxHandlerVersion {
		return invalid("filter.handler_version", "filter.handler_version is %d: give 0 to %d", *f.HandlerVersion, MaxHandlerVersion)
	}
	if err := cmp.Or(ValidateString("filter.kind", f.Kind), ValidateString("filter.key", f.Key), validateLabels("filter.labels", f.Labels),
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

// Unforeseen distinguishes an unexpected failure from one that the application chose, such as a
// denied approval. Spec 5.49.
func Unforeseen(failure *registry.ProcessAwaitOutput) bool {
	switch failure.Class {
	case registry.ClassInternal, registry.ClassUnavailable, registry.ClassResourceLimit, registry.ClassTimeout:
		return true
	}
	if ReplayFailure(failure.Code) {
		return true
	}
	return slices.Contains([]string{
		FailureHandler, FailurePanic, FailureOutput, FailureCannotWait, FailureStepChanged, FailureInvalidStep, FailureInterrupted,
		FailureSpawnDenied, FailureRequestTooLarge,
	}, failure.Code)
}

// FailureCode returns the failure code of a finished process, or that of the [CurrentFailure] of a
// running one. It is empty if there is no such failure.
func FailureCode(r *registry.ProcessRecord) string {
	if output := r.Status.AwaitOutput; output != nil {
		return output.Code
	}
	code, _ := CurrentFailure(&r.Runs, r.Wait != nil)
	return code
}

// DefinitionMatcher returns a test for identities whose definition equals the given one as a JSON
// value. It parses that value once, however many identities it tests. An identity without a
// definition has none, not even null.
func DefinitionMatcher(definition registry.JSON) func(*registry.ProcessIdentity) bool {
	wanted, invalid := jsontext.Append(nil, definition, registry.MaxJSONDepth, true)
	return func(identity *registry.ProcessIdentity) bool {
		if invalid != nil || jsontext.Absent(identity.Definition) {
			return false
		}
		got, err := jsontext.Append(nil, identity.Definition, registry.MaxJSONDepth, true)
		return err == nil && bytes.Equal(got, wanted)
	}
}

// Keys lists the keys of a process, as the filter Key matches them.
func Keys(serial *registry.SerialKey, unique *registry.UniqueKey, debounce *registry.DebounceKey, limitKeys []string) (keys []string) {
	if serial != nil {
		keys = append(keys, serial.Key)
	}
	if unique != nil {
		keys = append(keys, unique.Key)
	}
	if debounce != nil {
		keys = append(keys, debounce.Key)
	}
	return append(keys, limitKeys...)
}
