package jobflags

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Filter holds the filters shared by list, prune and the bulk operations.
type Filter struct {
	Base              registry.ProcessListFilter
	labels            map[string]string
	registered, ended time.Duration
	flags             *pflag.FlagSet
}

// StuckUsage describes --stuck, which prune and the commands for finished processes do not have.
const StuckUsage = "only unfinished {jobs} that are failing, or that no worker has picked up for an hour"

func (f *Filter) Bind(flags *pflag.FlagSet, n cmdline.Subject) {
	f.flags = flags
	cmdline.BindWord(flags, &f.Base.Status, "status", "filter by `status`: any, running, completed, failed, cancelled or abandoned")
	f.BindKindAndLabels(flags)
	flags.StringVar(&f.Base.Key, "key", "", "filter by serial, unique, debounce or limit `key`")
	flags.StringVar(&f.Base.IDPrefix, "id-prefix", "", "filter by ID `prefix`")
	flags.StringVar(&f.Base.Owner, "owner", "", "filter by the `id` of the current lease owner")
	flags.StringVar(&f.Base.CausedBy, "caused-by", "", n.Expand("filter by the `id` of the parent {job}"))
	flags.BoolVar(&f.Base.Roots, "roots", false, n.Expand("omit the children of other {jobs}, except detached ones"))
	flags.StringVar(&f.Base.Code, "code", "", "filter by error `code`: of the final failure or, if unfinished, of the attempt or step that is being retried")
	flags.Var(versionFlag{&f.Base.HandlerVersion}, "handler-version", n.Expand("filter by handler `version`; 0 selects the {jobs} that a handler without a version has begun"))
	flags.DurationVar(&f.registered, "registered-within", 0, "filter by registration within the last `duration`, for example 24h")
	flags.DurationVar(&f.ended, "ended-within", 0, "filter by finish time within the last `duration`; selects only finished ones")
}

func (f *Filter) BindKindAndLabels(flags *pflag.FlagSet) {
	flags.StringVar(&f.Base.Kind, "kind", "", "filter by `kind`")
	flags.StringToStringVar(&f.labels, "label", nil, "filter by label, as `KEY=VALUE`; may be repeated")
}

// CheckPeriods rejects a negative duration, which would select everything.
func (f *Filter) CheckPeriods() error {
	if f.registered < 0 || f.ended < 0 {
		return cmdline.Usagef("--ended-within", "--ended-within and --registered-within count back from now: use a positive duration, such as 2h")
	}
	return nil
}

// CheckGiven rejects a filter with an empty value, as left by an unset shell variable, because it
// would match everything.
func (f *Filter) CheckGiven(cmd *cobra.Command) (err error) {
	if err := f.CheckPeriods(); err != nil {
		return err
	}
	filters := pflag.NewFlagSet("", pflag.ContinueOnError)
	(&Filter{}).Bind(filters, cmdline.ProcessSubject)
	cmd.Flags().Visit(func(given *pflag.Flag) {
		if known := filters.Lookup(given.Name); known != nil && given.Value.String() == known.DefValue {
			err = cmdline.Usagef("--"+given.Name, "--%s is empty: omit it to select all", given.Name)
		}
	})
	return err
}

// SelectsAll reports whether filter matches every finished process.
func SelectsAll(filter *registry.ProcessListFilter) bool {
	return reflect.DeepEqual(*filter, registry.ProcessListFilter{Status: registry.StatusAny})
}

func (f *Filter) Read() registry.ProcessListFilter {
	filter := f.Base
	ago := func(d time.Duration) uint64 {
		if d <= 0 {
			return 0
		}
		return uint64(max(1, time.Now().Add(-d).UnixMilli()))
	}
	filter.RegisteredSinceMs, filter.EndedSinceMs = ago(f.registered), ago(f.ended)
	if f.ended > 0 && filter.Status == registry.StatusRunning && !f.flags.Changed("status") {
		filter.Status = registry.StatusAny // the default would match nothing
	}
	for key, value := range f.labels {
		// pflag keeps whitespace after a comma.
		filter.Labels = append(filter.Labels, registry.Label{Key: strings.TrimSpace(key), Value: strings.TrimSpace(value)})
	}
	return filter
}

// versionFlag is a handler version, which is nil unless it is given, because 0 is a version too.
type versionFlag struct{ version **uint32 }

func (f versionFlag) Type() string { return "uint32" }

func (f versionFlag) String() string {
	if *f.version == nil {
		return ""
	}
	return fmt.Sprint(**f.version)
}

func (f versionFlag) Set(text string) error {
	version, err := strconv.ParseUint(text, 0, 32)
	if err != nil || version > rules.MaxHandlerVersion {
		return fmt.Errorf("give a number from 0 to %d", rules.MaxHandlerVersion)
	}
	*f.version = new(uint32(version))
	return nil
}
