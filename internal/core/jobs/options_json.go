package jobs

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/jsontext"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file has the JSON form of options, for `job submit --jobs` and the rows of an outbox.

// optionIndex finds the fields of [Options] by their JSON names.
var optionIndex = func() map[string][]int {
	index := make(map[string][]int)
	for field := range reflect.TypeFor[Options]().Fields() {
		index[field.Tag.Get("json")] = field.Index
	}
	return index
}()

// OptionNames returns the JSON names of the options, in alphabetical order.
func OptionNames() []string { return slices.Sorted(maps.Keys(optionIndex)) }

// ParseOptions reads an object with any options but the ID. A null field counts as absent.
func ParseOptions(text registry.JSON) (o Options, err error) {
	if string(text) == "{}" {
		return o, nil
	}
	var fields map[string]registry.JSON
	if err := registry.CheckJSON("options", text); err != nil {
		return o, err
	}
	if jsontext.First(text) != '{' || json.Unmarshal(text, &fields) != nil {
		return o, invalid("options", `options must be a JSON object, such as {"priority":3}`)
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if optionIndex[name] == nil || name == "id" {
			known := slices.DeleteFunc(OptionNames(), func(name string) bool { return name == "id" })
			return o, invalid("options", "unknown option %q: the options are %s", shorten(name), strings.Join(known, ", "))
		}
		if string(fields[name]) == "null" {
			continue
		}
		if err := o.Read(name, fields[name]); err != nil {
			return o, ErrorInField(name, err)
		}
	}
	return o, nil
}

// ErrorInField makes an error name the field of an object that it is about.
func ErrorInField(name string, err error) error {
	refusal := *registry.AsError(err)
	if !strings.HasPrefix(refusal.Message, name) {
		refusal.Message = name + ": " + refusal.Message
	}
	refusal.Fields.Field = name
	return &refusal
}

// Read replaces one of the [OptionNames] with a value that shares no memory with the old one. Labels are added.
func (o *Options) Read(name string, raw registry.JSON) error {
	switch name {
	case "backoff":
		policy, err := readPolicyField(name, raw)
		o.Backoff = &policy.Backoff
		return err
	case "budget":
		var budget registry.Budget
		if registry.UnmarshalStrict(fmt.Appendf(nil, `{"amounts":%s}`, raw), &budget) != nil {
			return invalid(name, `expected an object with a whole number for each unit, such as {"tokens":5000}, not %s`, shorten(string(raw)))
		}
		o.Budget = budget.Amounts
		return nil
	case "labels":
		policy, err := readPolicyField(name, raw)
		for _, label := range policy.Labels {
			o.Labels = WithLabel(o.Labels, label)
			if len(o.Labels) > registry.MaxLabels {
				return invalid(name, "a job has at most %d", registry.MaxLabels)
			}
		}
		return err
	}
	return ReadValue(raw, reflect.ValueOf(o).Elem().FieldByIndex(optionIndex[name]))
}

// expected describes the JSON value for each type of field that has no JSON form of its own.
var expected = map[string]string{
	"string":   "a string",
	"[]string": "an array of strings",
	"bool":     "true or false",
	"uint8":    fmt.Sprint("a whole number from 0 to ", registry.MaxPriority),
	"uint64":   "a whole number that is not negative",
}

// ReadValue replaces a field with a value that shares no memory with it.
func ReadValue(raw registry.JSON, field reflect.Value) error {
	field.SetZero()
	if string(raw) == `""` && field.Type() == reflect.TypeFor[*string]() {
		return nil // an empty ID is none, as in the job API
	}
	if field.Type().Implements(reflect.TypeFor[json.Unmarshaler]()) {
		field.Set(reflect.New(field.Type().Elem()))
		return registry.UnmarshalStrict(raw, field.Interface().(json.Unmarshaler))
	}
	if json.Unmarshal(raw, field.Addr().Interface()) != nil {
		return invalid("", "expected %s, not %s", expected[strings.TrimPrefix(field.Type().String(), "*")], shorten(string(raw)))
	}
	return nil
}

// readPolicyField decodes a value that has a JSON form only as part of a policy.
func readPolicyField(name string, raw registry.JSON) (policy registry.ProcessPolicy, err error) {
	err = registry.UnmarshalStrict(fmt.Appendf(nil, `{%q:%s}`, name, raw), &policy)
	return policy, err
}

func shorten(text string) string {
	const limit = 80
	if len(text) <= limit {
		return text
	}
	return rules.CutText(text, limit) + "…"
}

// JSON returns what [ParseOptions] reads. The options must be valid.
func (o Options) JSON() registry.JSON {
	fields := make(map[string]any)
	for name, index := range optionIndex {
		if field := reflect.ValueOf(o).FieldByIndex(index); !field.IsNil() {
			fields[name] = field.Interface()
		}
	}
	if b := o.Backoff; b != nil {
		fields["backoff"] = map[string]uint64{"first_ms": b.FirstMs, "factor_percent": b.FactorPercent, "longest_ms": b.LongestMs}
	}
	if o.Labels != nil {
		labels := make(map[string]string)
		for _, label := range o.Labels {
			labels[label.Key] = label.Value
		}
		fields["labels"] = labels
	}
	if o.Budget != nil {
		amounts := make(map[string]uint64)
		for _, amount := range o.Budget {
			amounts[amount.Unit] = amount.Value
		}
		fields["budget"] = amounts
	}
	text, _ := journal.Marshal(fields) // cannot fail for valid options
	return text
}

// OptionsOf returns the options that differ from the defaults, without the ID. It fails if they would not
// give the same job, because a custom option has set another field.
func OptionsOf(job registry.ProcessRegistration) (Options, error) {
	policy, defaults := job.Policy, DefaultPolicy()
	o := Options{
		Priority: unless(policy.Priority, 0), Attempts: unless(policy.MaxFailures, defaults.MaxFailures), Backoff: unless(policy.Backoff, defaults.Backoff),
		AttemptTimeoutMs: unless(policy.AttemptMs, 0), TimeoutMs: unless(policy.TotalMs, 0), CleanupTimeoutMs: unless(policy.CleanupMs, 0),
		NotBefore: unless(job.NotBefore, registry.Moment{}), Once: unless(job.Disposition == registry.OwnerBound, false),
		Labels: policy.Labels, LimitKeys: job.LimitKeys, Unique: job.Unique, Debounce: job.Debounce, Serial: job.Serial,
		OnFailure: unless(job.OnFailure, ""),
	}
	if cause := job.Provenance.CausedBy; cause != nil {
		o.CausedBy = &cause.ProcessID
	}
	if job.Budget != nil {
		o.Budget, o.WaitForBudget = job.Budget.Amounts, &job.Budget.Wait
		o.CancelOverBudget, o.LockBudget = unless(job.Budget.Cancel, false), unless(job.Budget.Locked, false)
	}
	rebuilt := journal.NewJob(job.ID, job.Identity.Kind, job.Input.Metadata)
	rebuilt.Policy = defaults
	o.Apply(&rebuilt)
	if !reflect.DeepEqual(rebuilt, job) {
		return o, invalid("opts", "an option sets a field that a row of an outbox cannot hold: use the options of package work for a job without a parent")
	}
	return o, nil
}

// unless returns nil for a default.
func unless[T comparable](value, standard T) *T {
	if value == standard {
		return nil
	}
	return &value
}
