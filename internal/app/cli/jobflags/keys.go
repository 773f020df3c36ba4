package jobflags

import (
	"cmp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

// BindKeys binds the flags for the unique, debounce and serial keys. The returned function stores
// them in a registration.
func BindKeys(cmd *cobra.Command, n cmdline.Subject) func(*registry.ProcessRegistration) error {
	var unique, untilStarted, debounce, serial *string
	var periodMs, maxWaitMs uint64
	flags := cmd.Flags()
	cmdline.BindOptional(flags, &unique, "unique", n.Expand("create nothing while an unfinished {job} of the kind has this `key`"))
	cmdline.BindOptional(flags, &untilStarted, "unique-until-started", n.Expand("like --unique, but free the `key` when a worker claims the {job}"))
	cmdline.BindOptional(flags, &debounce, "debounce", n.Expand("only replace the input while an unstarted {job} of the kind has this `key`"))
	cmdline.BindMs(flags, &periodMs, "debounce-period", time.Millisecond, registry.MaxDelayMs*time.Millisecond, "delay after the latest registration with the --debounce key")
	cmdline.BindMs(flags, &maxWaitMs, "debounce-max-wait", time.Millisecond, registry.MaxDelayMs*time.Millisecond, "longest delay after the first one (default ten periods)")
	cmdline.BindOptional(flags, &serial, "serial", n.Expand("run the {jobs} with this `key` one at a time, in order"))
	return func(r *registry.ProcessRegistration) error {
		switch {
		case unique != nil && untilStarted != nil:
			return cmdline.Usagef("--unique", "--unique and --unique-until-started exclude each other")
		case debounce != nil && periodMs == 0:
			return cmdline.Usagef("--debounce-period", "--debounce requires --debounce-period, for example 1m")
		case debounce == nil && periodMs+maxWaitMs > 0:
			return cmdline.Usagef("--debounce", "--debounce-period and --debounce-max-wait require --debounce KEY")
		case unique != nil:
			r.Unique = &registry.UniqueKey{Key: *unique}
		case untilStarted != nil:
			r.Unique = &registry.UniqueKey{Key: *untilStarted, UntilStarted: true}
		}
		if debounce != nil {
			r.Debounce = &registry.DebounceKey{Key: *debounce, PeriodMs: periodMs, MaxWaitMs: maxWaitMs}
		}
		if serial != nil {
			r.Serial = &registry.SerialKey{Key: *serial}
		}
		return nil
	}
}

// CheckPadding rejects a kind or key with white space at either end: no worker would claim the job,
// or the job would escape the key that it seems to have.
func CheckPadding(r *registry.ProcessRegistration) error {
	unique, debounce, serial := cmp.Or(r.Unique, &registry.UniqueKey{}), cmp.Or(r.Debounce, &registry.DebounceKey{}), cmp.Or(r.Serial, &registry.SerialKey{})
	for _, name := range append([]string{r.Identity.Kind, r.OnFailure, unique.Key, debounce.Key, serial.Key}, r.LimitKeys...) {
		if name != strings.TrimSpace(name) {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{}, "the kind or key %q begins or ends with white space: remove the white space", ui.Shorten(name, ui.MaxNameBytes))
		}
	}
	return nil
}
