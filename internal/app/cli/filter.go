package cli

import (
	"reflect"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/registry"
)

// filterFlags select processes.
type filterFlags struct {
	filter            registry.ProcessListFilter
	labels            map[string]string
	registered, ended time.Duration
}

func (f *filterFlags) bind(flags *pflag.FlagSet, n subject) {
	bindWord(flags, &f.filter.Status, "status", "`word`: any, running, completed, failed, cancelled or abandoned")
	flags.StringVar(&f.filter.Kind, "kind", "", "only this `kind`")
	flags.StringToStringVar(&f.labels, "label", nil, "only with this label, `KEY=VALUE`; may be given several times")
	flags.StringVar(&f.filter.IDPrefix, "id-prefix", "", "only ids that begin with this `text`")
	flags.StringVar(&f.filter.Owner, "owner", "", "only those that this owner runs now, an `id`")
	flags.StringVar(&f.filter.CausedBy, "caused-by", "", n.expand("only {jobs} caused by the {job} with this `id`"))
	flags.StringVar(&f.filter.Code, "code", "", "only those that failed with this `code`: at the end, or in the last attempt or step retry while they run")
	flags.DurationVar(&f.registered, "registered-within", 0, "only those registered in the last `time`, for example 24h")
	flags.DurationVar(&f.ended, "ended-within", 0, "only those that ended in the last `time`; needs another --status than running")
}

// checkGiven refuses a filter that was given empty, as by a variable that is not set: it
// would select everything.
func (f *filterFlags) checkGiven(cmd *cobra.Command) (err error) {
	if f.registered < 0 || f.ended < 0 {
		return wrongUsage("--ended-within", "--ended-within and --registered-within count back from now: give a time without a minus, such as 2h")
	}
	filters := pflag.NewFlagSet("", pflag.ContinueOnError)
	(&filterFlags{}).bind(filters, processSubject)
	cmd.Flags().Visit(func(given *pflag.Flag) {
		if known := filters.Lookup(given.Name); known != nil && given.Value.String() == known.DefValue {
			err = wrongUsage("--"+given.Name, "--%s is empty: leave it out to select all", given.Name)
		}
	})
	return err
}

// selectsAll tells that a filter leaves out nothing that has ended.
func selectsAll(filter *registry.ProcessListFilter) bool {
	return reflect.DeepEqual(*filter, registry.ProcessListFilter{Status: registry.StatusAny})
}

func (f *filterFlags) read() registry.ProcessListFilter {
	filter := f.filter
	ago := func(d time.Duration) uint64 {
		if d <= 0 {
			return 0
		}
		return uint64(max(1, time.Now().Add(-d).UnixMilli()))
	}
	filter.RegisteredSinceMs, filter.EndedSinceMs = ago(f.registered), ago(f.ended)
	for key, value := range f.labels {
		// pflag keeps the blanks behind a comma.
		filter.Labels = append(filter.Labels, registry.Label{Key: strings.TrimSpace(key), Value: strings.TrimSpace(value)})
	}
	return filter
}
