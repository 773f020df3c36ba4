package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The commands that change one process by its id, or all that match a filter.

const withFilters = `

With filters in place of the id, the cluster does it for each {job} that matches, also
when this terminal is closed: see "holdfast bulk". Try it with --dry-run first.`

func (a *app) jobContinue(n subject) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "continue ID | FILTERS",
		Short: "Let a {job} that did not succeed go on behind its last step",
		Long: `Begins the next life of a failed, cancelled or abandoned {job}, under the same id. Results
of steps, signals and answers are kept; attempts and the time limit begin anew. Children whose
failure stopped the {job} go on with it. Filters without --status select failed ones.

--from takes the path of a step, such as order/charge, as "{job} history" shows it. That
step and everything after it run again, with new idempotency keys. --from work.end keeps
every result and reruns only the recorded cause of the failure.` + withFilters,
		Example: `  holdfast {job} continue invoice-17
  holdfast {job} continue invoice-17 --from draft --dry-run
  holdfast {job} continue order-17 --from order/charge
  holdfast {job} continue order-17 --from work.end
  holdfast {job} continue --status failed --kind invoice --code provider_down --ended-within 2h --dry-run
  holdfast {job} continue --status failed --kind invoice --spread 10m --reason "provider is back"`,
	}
	spec := &registry.BulkSpec{Action: registry.BulkContinue}
	cmd.Flags().StringVar(&spec.From, "from", "", "forget the results, signals and answers from this `step` on, a path such as order/charge; work.end keeps them all")
	return a.continues(n, cmd, spec)
}

func (a *app) jobRestart(n subject) *cobra.Command {
	return a.continues(n, &cobra.Command{
		Use:   "restart ID | FILTERS",
		Short: "Run a {job} that did not succeed again from the top, under its id",
		Long: `Begins the next life of a failed, cancelled or abandoned {job}, and keeps none of its
results, signals and answers. Its children keep theirs.` + withFilters,
		Example: "  holdfast {job} restart report-3\n  holdfast {job} restart --status failed --kind report --dry-run",
	}, &registry.BulkSpec{Action: registry.BulkRestart})
}

func (a *app) continues(n subject, cmd *cobra.Command, spec *registry.BulkSpec) *cobra.Command {
	cmd.Flags().BoolVar(&spec.IncludeOnce, "include-once", false, "also those that may start at most once")
	return a.repairs(n, cmd, spec, func(ctx context.Context, s server, id string, dryRun bool) error {
		if !dryRun {
			return a.showRecord(s.ContinueProcess(ctx, id, rules.ContinuationOf(*spec)))
		}
		preview, err := s.PreviewContinue(ctx, id, rules.ContinuationOf(*spec))
		if err != nil {
			return err
		}
		return a.emit(preview, func(t *table) { t.line(oneLine("nothing was changed. " + id + " would " + previewText(preview))) })
	})
}

func previewText(p registry.ContinuePreview) string {
	parts := []string{"begin at the top"}
	if len(p.Kept) > 0 {
		parts[0] = "keep " + strings.Join(p.Kept, ", ")
	}
	if len(p.Forgotten) > 0 {
		parts = append(parts, "forget "+strings.Join(p.Forgotten, ", "))
	}
	if p.Children > 0 {
		parts = append(parts, fmt.Sprintf("take along %d of its children: %s", p.Children, strings.Join(p.ChildIDs, ", ")))
	}
	if len(p.Handled) > 0 {
		parts = append(parts, "keep the failure of "+strings.Join(p.Handled, ", ")+", since it took a step behind that (--from forgets the step)")
	}
	if p.HandledBy != "" {
		parts = append(parts, "but "+p.HandledBy+" has read its failure, and may have done the work in another way")
	}
	return strings.Join(parts, "; ")
}

func (a *app) jobCancel(n subject) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cancel ID | FILTERS",
		Short: "Ask a {job} to stop",
		Long: `Appends the event process.cancel_requested, which whoever runs the {job} is to
look out for. What nobody runs ends with it as cancelled. The same reason twice is
one event, another reason a second one.` + withFilters,
		Example: "  holdfast {job} cancel hello --reason 'no longer needed'\n  holdfast {job} cancel --kind fax --dry-run",
	}
	spec := &registry.BulkSpec{Action: registry.BulkCancel}
	return a.repairs(n, cmd, spec, func(ctx context.Context, s server, id string, _ bool) error {
		var reason *string
		if cmd.Flags().Changed("reason") {
			reason = &spec.Reason
		}
		return a.showAppended(s.AppendEvent(ctx, id, registry.CancelRequest(id, reason), nil))
	})
}

func (a *app) jobRelease(n subject) *cobra.Command {
	spec := &registry.BulkSpec{Action: registry.BulkRelease}
	return a.repairs(n, &cobra.Command{
		Use:   "release ID | FILTERS",
		Short: "Make a {job} ready that is delayed or waits",
		Long: `Ends the delay, backoff or parking of a {job}. A handler that still misses its signal, or
the end of its sleep, waits again. Limits and pauses hold.` + withFilters,
		Example: "  holdfast {job} release mail-1\n  holdfast {job} release --kind invoice --code provider_down --spread 5m",
	}, spec, func(ctx context.Context, s server, id string, _ bool) error {
		if spec.Reason != "" {
			return wrongUsage("--reason", "--reason is kept with a bulk only: leave it out for one %s", n.name)
		}
		return a.showRecord(s.UpdateProcess(ctx, id, registry.ProcessUpdate{NotBefore: new(registry.Moment)}))
	})
}

// repairs gives a command the flags of a bulk. With an id it calls single.
func (a *app) repairs(n subject, cmd *cobra.Command, spec *registry.BulkSpec, single func(ctx context.Context, s server, id string, dryRun bool) error) *cobra.Command {
	var f filterFlags
	var dryRun bool
	flags, ofBulks := cmd.Flags(), pflag.NewFlagSet("", pflag.ContinueOnError)
	f.bind(ofBulks, n)
	bindMs(ofBulks, &spec.OverMs, "spread", 0, registry.MaxDelayMs*time.Millisecond, "with filters: spread the changes over this `time`, for example 10m")
	addAlias(ofBulks, "over", "spread")
	if spec.Action.Continues() {
		flags.BoolVar(&dryRun, "dry-run", false, "only tell what would happen")
	} else {
		ofBulks.BoolVar(&dryRun, "dry-run", false, "with filters: only tell what would happen")
		ofBulks.BoolVar(&f.filter.Stuck, "stuck", false, "only those that need a look")
	}
	flags.AddFlagSet(ofBulks)
	flags.StringVar(&spec.Reason, "reason", "", "why, a `text`")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		given := ""
		ofBulks.VisitAll(func(flag *pflag.Flag) {
			if flag.Changed {
				given = "--" + flag.Name
			}
		})
		switch {
		case flags.Changed("from") && spec.From == "":
			return wrongUsage("--from", "--from is empty: leave it out to keep all steps")
		case given == "":
			return n.oneID()(cmd, args)
		case len(args) > 0:
			return wrongUsage(given, "%s is for all %s that match: give either an id or filters", given, n.plural)
		}
		return f.checkGiven(cmd)
	}
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		if len(args) > 0 {
			return single(ctx, s, args[0], dryRun)
		}
		if spec.Filter = f.read(); dryRun {
			return a.previewBulk(ctx, s, *spec)
		}
		bulk, err := s.StartBulk(ctx, *spec)
		if err != nil {
			return err
		}
		return a.emit(bulk, func(t *table) {
			t.line(fmt.Sprintf("bulk %d has begun. To follow it: %s bulk show %d --wait", bulk.ID, a.program, bulk.ID))
		})
	})
	return cmd
}

func (a *app) previewBulk(ctx context.Context, s server, spec registry.BulkSpec) error {
	p, err := s.PreviewBulk(ctx, spec)
	if err != nil {
		return err
	}
	return a.emit(p, func(t *table) {
		t.line("nothing was changed. Without --dry-run: " + progressText(&registry.BulkRecord{
			Action: spec.Action, Selected: p.Selected, Done: p.Selected - sumOf(p.Refused), Refused: p.Refused, Children: p.Children,
		}))
		if p.Busy > 0 {
			t.line(fmt.Sprintf("%d of them first wait for the end of a lease", p.Busy))
		}
		if len(p.Causes) > 0 {
			t.row("COUNT", "KIND: CAUSE")
		}
		for _, cause := range p.Causes {
			t.row(number(cause.Count), cause.Name)
		}
	})
}

// pastLifeText tells of an earlier life in one line.
func pastLifeText(life registry.PastLife) string {
	text := strings.TrimSpace(life.State.String()+" "+life.Code) + " at " + atTime(life.EndedAtMs) + "; continued by " + authorText(life.By)
	if life.Bulk > 0 {
		text += " in bulk " + number(life.Bulk)
	}
	return strings.TrimSuffix(text+": "+life.Reason, ": ")
}
