// Package jobflags has the flags that several commands share to describe or select jobs: a policy,
// keys and filters.
package jobflags

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// PolicyHelp is the help paragraph of the commands that change a policy.
const PolicyHelp = `--priority, --max-failures, --label and the backoff and timeout flags each change one field of
the policy. --policy replaces all of it, but fails if that would remove a setting, unless the
setting's own flag or --remove-label also asks for the removal.`

// Policy changes a stored policy. The API can only replace a policy, so the command reads it
// first. That works with every cluster, but of two simultaneous changes one may be lost.
type Policy struct {
	Flags *pflag.FlagSet
	// Whole is the value of --policy, which the command binds itself. fields has the other values.
	Whole, Fields registry.ProcessPolicy
	labels        map[string]string
	removeLabels  []string
}

// policyNumbers lists the fields of a policy other than its priority and labels.
var policyNumbers = []struct {
	flag, json, usage string
	of                func(*registry.ProcessPolicy) *uint64
}{
	{"max-failures", "max_failures", "fail permanently after this `number` of failed attempts; 0 means no limit",
		func(p *registry.ProcessPolicy) *uint64 { return &p.MaxFailures }},
	{"backoff-first", "backoff.first_ms", "`duration` of the backoff after the first failed attempt",
		func(p *registry.ProcessPolicy) *uint64 { return &p.Backoff.FirstMs }},
	{"backoff-factor-percent", "backoff.factor_percent", "each backoff in `percent` of the previous one; 200 doubles it",
		func(p *registry.ProcessPolicy) *uint64 { return &p.Backoff.FactorPercent }},
	{"backoff-longest", "backoff.longest_ms", "maximum `duration` of a backoff",
		func(p *registry.ProcessPolicy) *uint64 { return &p.Backoff.LongestMs }},
	{"attempt-timeout", "attempt_ms", "maximum `duration` of one attempt; 0s means no limit",
		func(p *registry.ProcessPolicy) *uint64 { return &p.AttemptMs }},
	{"total-timeout", "total_ms", "maximum `duration` since registration, including delays; 0s means no limit",
		func(p *registry.ProcessPolicy) *uint64 { return &p.TotalMs }},
	{"cleanup-timeout", "cleanup_ms", "`duration` that a started job gets to clean up after a cancel request; 0s means no cleanup",
		func(p *registry.ProcessPolicy) *uint64 { return &p.CleanupMs }},
}

// BindFields adds the flags that change the fields of a stored policy.
func (f *Policy) BindFields(flags *pflag.FlagSet) {
	f.BindValues(flags, "add or change a label")
	flags.StringArrayVar(&f.removeLabels, "remove-label", nil, "remove the label with this `key`; may be repeated")
}

// BindValues adds a flag for each field of the policy, with the defaults in f.fields.
func (f *Policy) BindValues(flags *pflag.FlagSet, labelUsage string) {
	f.Flags = flags
	flags.Uint8Var(&f.Fields.Priority, "priority", 0, fmt.Sprintf("dispatch priority, a `number` from 0 to %d; the highest runs first", registry.MaxPriority))
	for _, n := range policyNumbers {
		if strings.HasSuffix(n.json, "_ms") {
			cmdline.BindMs(flags, n.of(&f.Fields), n.flag, 0, registry.MaxDelayMs*time.Millisecond, n.usage)
		} else {
			flags.Uint64Var(n.of(&f.Fields), n.flag, *n.of(&f.Fields), n.usage)
		}
	}
	flags.StringToStringVar(&f.labels, "label", nil, labelUsage+", as `KEY=VALUE`; may be repeated")
}

// Names returns the flags that change the policy.
func (f *Policy) Names() []string {
	names := []string{"policy", "priority", "label", "remove-label"}
	for _, n := range policyNumbers {
		names = append(names, n.flag)
	}
	return names
}

func (f *Policy) Given() bool { return slices.ContainsFunc(f.Names(), f.Flags.Changed) }

// Edit returns a policy with the changes that were given.
func (f *Policy) Edit(old registry.ProcessPolicy) registry.ProcessPolicy {
	policy := old
	if f.Flags.Changed("policy") {
		policy = f.Whole
	}
	if f.Flags.Changed("priority") {
		policy.Priority = f.Fields.Priority
	}
	for _, n := range policyNumbers {
		if f.Flags.Changed(n.flag) {
			*n.of(&policy) = *n.of(&f.Fields)
		}
	}
	policy.Labels = withoutLabels(policy.Labels, f.removeLabels...)
	for key, value := range f.labels {
		key = strings.TrimSpace(key) // pflag keeps whitespace after a comma
		policy.Labels = jobs.WithLabel(policy.Labels, registry.Label{Key: key, Value: strings.TrimSpace(value)})
	}
	slices.SortFunc(policy.Labels, func(a, b registry.Label) int { return cmp.Compare(a.Key, b.Key) })
	return policy
}

// withoutLabels returns a copy of the list, which a stored record may share.
func withoutLabels(labels []registry.Label, keys ...string) []registry.Label {
	return slices.DeleteFunc(slices.Clone(labels), func(l registry.Label) bool { return slices.Contains(keys, l.Key) })
}

// CheckRemovals fails if --policy would remove a setting of old although no flag of its own asks for
// that. A job would lose its retry limit, or the label by which it is erased.
func (f *Policy) CheckRemovals(old registry.ProcessPolicy) error {
	policy := f.Edit(old)
	var settings, flags []string
	note := func(gone bool, name string, value any, flag string) {
		if gone {
			settings = append(settings, fmt.Sprintf("%s=%v", name, value))
			flags = append(flags, flag)
		}
	}
	note(old.Priority > 0 && policy.Priority == 0 && !f.Flags.Changed("priority"), "priority", old.Priority, "--priority 0")
	for _, n := range policyNumbers {
		note(*n.of(&old) > 0 && *n.of(&policy) == 0 && !f.Flags.Changed(n.flag), n.json, *n.of(&old), "--"+n.flag+" 0")
	}
	for _, label := range withoutLabels(old.Labels, f.removeLabels...) {
		kept := slices.ContainsFunc(policy.Labels, func(l registry.Label) bool { return l.Key == label.Key })
		note(!kept, "label "+label.Key, label.Value, "--remove-label "+rules.ShellWord(label.Key))
	}
	if len(settings) == 0 {
		return nil
	}
	return cmdline.Usagef("--policy", "--policy replaces the whole policy, and would remove %s. To change one field, use its own flag instead, such as --priority. To remove these, add %s",
		strings.Join(settings, ", "), strings.Join(flags, " "))
}
