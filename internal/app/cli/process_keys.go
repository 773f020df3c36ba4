package cli

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// bindKeys binds the flags for the unique, debounce and serial keys. The returned function stores
// them in a registration.
func bindKeys(cmd *cobra.Command, n subject) func(*registry.ProcessRegistration) error {
	var unique, untilStarted, debounce, serial *string
	var periodMs, maxWaitMs uint64
	flags := cmd.Flags()
	bindOptional(flags, &unique, "unique", n.expand("create nothing while an unfinished {job} of the kind has this `key`"))
	bindOptional(flags, &untilStarted, "unique-until-started", n.expand("like --unique, but free the `key` when a worker claims the {job}"))
	bindOptional(flags, &debounce, "debounce", n.expand("only replace the input while an unstarted {job} of the kind has this `key`"))
	bindMs(flags, &periodMs, "debounce-period", time.Millisecond, registry.MaxDelayMs*time.Millisecond, "delay after the latest registration with the --debounce key")
	bindMs(flags, &maxWaitMs, "debounce-max-wait", time.Millisecond, registry.MaxDelayMs*time.Millisecond, "longest delay after the first one (default ten periods)")
	bindOptional(flags, &serial, "serial", n.expand("run the {jobs} with this `key` one at a time, in order"))
	return func(r *registry.ProcessRegistration) error {
		switch {
		case unique != nil && untilStarted != nil:
			return wrongUsage("--unique", "--unique and --unique-until-started exclude each other")
		case debounce != nil && periodMs == 0:
			return wrongUsage("--debounce-period", "--debounce requires --debounce-period, for example 1m")
		case debounce == nil && periodMs+maxWaitMs > 0:
			return wrongUsage("--debounce", "--debounce-period and --debounce-max-wait require --debounce KEY")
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

// showRegistered prints the response to a registration, and says so if it was merged.
func (a *app) showRegistered(id string, record registry.ProcessRecord, err error) error {
	if err == nil && record.ID != id && a.output == outputText {
		fmt.Fprintln(a.stderr, oneLine(fmt.Sprintf("%s was not created: it was merged into %s, which has the same key", id, record.ID)))
	}
	return a.showRecord(record, err)
}

func keyRows(t *table, r *registry.ProcessRecord) {
	if key := r.Unique; key != nil && key.UntilStarted {
		t.row("unique key", key.Key+" (until started)")
	} else if key != nil {
		t.row("unique key", key.Key)
	}
	if key := r.Debounce; key != nil {
		t.row("debounce key", fmt.Sprintf("%s (%v, at most %v)", key.Key, time.Duration(key.PeriodMs)*time.Millisecond, time.Duration(rules.MaxDebounceMs(key))*time.Millisecond))
	}
	if r.Merged > 0 {
		t.row("merged", counted(int(r.Merged), "submission"))
	}
	if r.Serial != nil {
		t.row("serial key", r.Serial.Key)
	}
	if wait := r.SerialWait; wait != nil && wait.Ahead != wait.Holder {
		t.row("queued behind", wait.Ahead+"; "+wait.Holder+" has the key")
	} else if wait != nil {
		t.row("queued behind", wait.Ahead)
	}
}
