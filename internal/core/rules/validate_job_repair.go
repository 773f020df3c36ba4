package rules

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// FromEnd is the value of [registry.Continuation.From] that keeps every result.
const FromEnd = "work.end"

// ValidateReason checks the reason that an operator gives for a repair.
func ValidateReason(reason string) error {
	return validateText("reason", reason, registry.MaxReasonBytes)
}

// ValidateContinuation checks the options of a continue or restart. Spec A32.
func ValidateContinuation(how registry.Continuation) error {
	if how.Restart && how.From != "" {
		return invalid("from", "a restart always begins at the first step: omit from, or use continue")
	}
	return cmp.Or(ValidateString("from", how.From), ValidateReason(how.Reason), validateRerun(how))
}

func validateRerun(how registry.Continuation) error {
	switch {
	case how.Rerun == nil:
		return nil
	case how.Restart || how.From != "" && how.From != FromEnd:
		return invalid("rerun", "rerun keeps the results that restart and from would discard: use only one of them")
	case len(how.Rerun.Names) == 0:
		return invalid("rerun", "rerun has no names: name a call, or omit it")
	case len(how.Rerun.Names) > registry.MaxRerunNames:
		return tooLarge("rerun", "names", registry.MaxRerunNames, len(how.Rerun.Names))
	}
	for _, name := range how.Rerun.Names {
		if err := validateName("rerun", name, registry.MaxReplayKeyBytes); err != nil {
			return err
		}
		if strings.Trim(name, "*") == "" {
			return invalid("rerun", "%q matches every failure, even those that a fallback has replaced: name the calls, as in 'pay *'", name)
		}
	}
	return nil
}

// QuoteNames lists the first names of calls for a message, and counts the others.
func QuoteNames(names []string) string {
	const maxQuoted = 5
	var quoted []string
	for _, name := range names[:min(len(names), maxQuoted)] {
		quoted = append(quoted, fmt.Sprintf("%q", name))
	}
	text := strings.Join(quoted, ", ")
	if len(names) > maxQuoted {
		text += fmt.Sprintf(" and %d more", len(names)-maxQuoted)
	}
	return cmp.Or(text, "none")
}

// ContinuationOf returns the options with which a bulk operation continues each process.
func ContinuationOf(spec registry.BulkSpec) registry.Continuation {
	return registry.Continuation{Restart: spec.Action == registry.BulkRestart, From: spec.From, Rerun: spec.Rerun, IncludeOnce: spec.IncludeOnce, Reason: spec.Reason, Force: spec.Force}
}

// ValidateBulk checks the spec of a bulk operation. Spec A33.
func ValidateBulk(spec registry.BulkSpec) error {
	f, continues := spec.Filter, spec.Action.Continues()
	err := cmp.Or(ValidateFilter(f), ValidateString("filter.definition", string(f.Definition)), ValidateContinuation(ContinuationOf(spec)), validateDelay("over_ms", spec.OverMs))
	if err != nil {
		return err
	}
	f.Roots = false // all roots are all trees, so this alone restricts nothing
	ofEnded := f.Status != 0 && f.Status != registry.StatusAny && f.Status != registry.StatusRunning
	switch {
	case !spec.Action.Known():
		return invalid("action", "the action is missing: give continue, restart, cancel or release")
	case continues && (f.Status == registry.StatusRunning || f.Status == registry.StatusCompleted):
		return invalid("filter.status", "%s applies only to failed, cancelled or abandoned processes, but the filter selects %s ones", spec.Action, f.Status)
	case !continues && (ofEnded || f.EndedSinceMs > 0 || f.EndedUntilMs > 0):
		return invalid("filter.status", "%s applies only to unfinished processes, but the filter selects finished ones", spec.Action)
	case !continues && (spec.From != "" || spec.Rerun != nil || spec.IncludeOnce || spec.Force):
		return invalid("action", "from, rerun, include_once and force do not apply to %s: omit them", spec.Action)
	case DescribeBulk(registry.BulkSpec{Filter: f}) == "":
		return invalid("filter", "the filter is empty, and would %s all processes: name a kind, a label, a code or a time", spec.Action)
	}
	return nil
}

// DescribeBulk summarizes the options of a bulk operation and the restrictions in its filter.
func DescribeBulk(spec registry.BulkSpec) string {
	var parts []string
	add := func(given bool, format string, args ...any) {
		if given {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	addTime := func(name string, ms uint64) {
		add(ms > 0, "%s %s", name, time.UnixMilli(int64(ms)).UTC().Format("2006-01-02 15:04:05 UTC"))
	}
	f := spec.Filter
	add(f.Status != 0 && f.Status != registry.StatusAny && f.Status != registry.StatusRunning, "%s", f.Status)
	for _, t := range []text{{"kind", f.Kind}, {"key", f.Key}, {"code", f.Code}, {"id prefix", f.IDPrefix}, {"owner", f.Owner}, {"caused by", f.CausedBy}, {"definition", string(f.Definition)}} {
		add(t.value != "", "%s %s", t.field, t.value)
	}
	for _, label := range f.Labels {
		add(true, "label %s=%s", label.Key, label.Value)
	}
	if f.HandlerVersion != nil {
		add(true, "handler version %d", *f.HandlerVersion)
	}
	add(f.Stuck, "stuck")
	add(f.Roots, "roots only")
	add(f.Waiting != nil && *f.Waiting, "with a wait")
	add(f.Waiting != nil && !*f.Waiting, "without a wait")
	addTime("registered since", f.RegisteredSinceMs)
	addTime("registered before", f.RegisteredUntilMs)
	addTime("ended since", f.EndedSinceMs)
	addTime("ended before", f.EndedUntilMs)
	add(spec.From != "", "from step %s", spec.From)
	if spec.Rerun != nil {
		add(true, "rerun %s", QuoteNames(spec.Rerun.Names))
	}
	add(spec.IncludeOnce, "with jobs that start once")
	add(spec.Force, "forced")
	add(spec.OverMs > 0, "spread over %v", time.Duration(spec.OverMs)*time.Millisecond)
	return strings.Join(parts, ", ")
}
