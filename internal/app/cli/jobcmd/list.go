package jobcmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobflags"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) jobList(n cmdline.Subject) *cobra.Command {
	var limit int
	var period periodFlags
	f := jobflags.Filter{Base: registry.ProcessListFilter{Status: registry.StatusRunning}}
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List {jobs}",
		Long: `Lists {jobs} ordered by ID, fetching all pages. Without --status it lists only unfinished
ones (status running), unless --since, --until or --ended-within is given. A long list is not
a snapshot, but a {job} that matched throughout appears exactly once.

` + statusHelp + `

--stuck lists only unfinished {jobs} that look stuck: their last attempt failed, a step is being
retried, they cannot be retried, or no worker has picked them up for an hour. A {job} that has
recovered, is waiting or is throttled is not stuck.

To export many {jobs}, use --output jsonl (one record on each line) or --output csv (a summary
that is safe to open in a spreadsheet). Both print as they read, and have no time limit unless
--timeout is given on the command line. After an error, the output is incomplete.`,
		Example: `  holdfast {job} list
  holdfast {job} list --stuck
  holdfast {job} list --roots
  holdfast {job} list --status any --limit 20
  holdfast {job} list --status failed --output json
  holdfast {job} list --kind email --label team=mail
  holdfast {job} list --kind order --handler-version 1
  holdfast {job} list --owner worker-1
  holdfast {job} list --status failed --ended-within 1h
  holdfast {job} list --status failed --code no_such_customer
  holdfast {job} list --since 24h --output jsonl
  holdfast {job} list --since 2026-11-01 --until 2026-12-01 --time ended --output csv`,
		Args:        cobra.NoArgs,
		Annotations: map[string]string{ui.ExportsAnnotation: "true"},
	}
	f.Bind(cmd.Flags(), n)
	period.bind(cmd.Flags())
	cmd.Flags().IntVar(&limit, "limit", 0, n.Expand("maximum `number` of {jobs} to list; 0 lists all"))
	cmd.Flags().BoolVar(&f.Base.Stuck, "stuck", false, n.Expand(jobflags.StuckUsage))
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		filter := f.Read()
		if err := f.CheckPeriods(); err != nil {
			return err
		}
		if err := period.apply(&filter, cmd.Flags().Changed("status")); err != nil {
			return err
		}
		if limit < 0 {
			return cmdline.Usagef("--limit", "--limit must not be negative")
		}
		if g.term.Export != "" {
			ctx, cancel := g.conn.WithTypedTimeout(cmd.Context(), cmd)
			defer cancel()
			return g.conn.WithClient(func(s remote.Server) error { return g.exportRecords(remote.EachRecord(ctx, s, filter, limit)) }, client.WithoutSessions())
		}
		return g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			var records []registry.ProcessRecord
			var answer registry.AnswerInfo
			ctx = registry.WithAnswerInfo(ctx, &answer)
			for record, err := range remote.EachRecord(ctx, s, filter, limit) {
				if err != nil {
					return err
				}
				if g.term.Format == ui.FormatText { // the table does not show these, and they may be large
					record.Input = (registry.ProcessInput{})
					if record.Status.State == registry.StateCompleted {
						record.Status.AwaitOutput = &registry.ProcessAwaitOutput{Kind: registry.OutputSuccess}
					}
				}
				records = append(records, record)
			}
			return g.printer.Records(ctx, s, n, records, answer.ClockMs)
		})(cmd, args)
	}
	return cmd
}

// periodFlags selects the processes that were registered, or have finished, in a period.
type periodFlags struct {
	sinceMs, untilMs uint64
	ended            bool
}

func (p *periodFlags) bind(flags *pflag.FlagSet) {
	moment := func(ms *uint64) *cmdline.Field {
		return &cmdline.Field{Kind: cmdline.KindText, Parse: func(text string) (err error) {
			*ms, err = parseMoment(strings.TrimSpace(text), time.Now())
			return err
		}}
	}
	flags.Var(moment(&p.sinceMs), "since", "start of the period: a `time` such as 2026-11-01T09:00:00Z, a date in UTC, or a duration before now")
	flags.Var(moment(&p.untilMs), "until", "end of the period, which excludes this `time`")
	flags.Var(&cmdline.Field{Kind: cmdline.KindText, Parse: func(text string) error {
		if p.ended = text == "ended"; !p.ended && text != "registered" {
			return fmt.Errorf("%q is neither registered nor ended", text)
		}
		return nil
	}}, "time", "the `event` that --since and --until refer to: registered or ended (default registered)")
}

func parseMoment(text string, now time.Time) (ms uint64, err error) {
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		at, err = time.Parse(time.DateOnly, text)
	}
	if ago, notDuration := time.ParseDuration(text); notDuration == nil && ago >= 0 {
		at, err = now.Add(-ago), nil
	}
	if err != nil {
		return 0, fmt.Errorf("%q is not a time: write 2026-11-01T09:00:00Z, 2026-11-01, or a duration before now such as 90m or 48h", text)
	}
	return uint64(max(1, at.UnixMilli())), nil // 0 would mean no bound
}

func (p *periodFlags) apply(filter *registry.ProcessListFilter, statusGiven bool) error {
	since, until, within := &filter.RegisteredSinceMs, &filter.RegisteredUntilMs, "--registered-within"
	if p.ended {
		since, until, within = &filter.EndedSinceMs, &filter.EndedUntilMs, "--ended-within"
	}
	switch {
	case p.sinceMs == 0 && p.untilMs == 0 && p.ended:
		return cmdline.Usagef("--time", "--time needs --since or --until")
	case p.sinceMs == 0 && p.untilMs == 0:
		return nil
	case p.sinceMs > 0 && *since > 0:
		return cmdline.Usagef("--since", "--since and %s both set the start of the period: use one", within)
	case p.untilMs > 0 && p.untilMs <= max(p.sinceMs, *since):
		return cmdline.Usagef("--until", "the period is empty: --until is not after its start, %s", ui.Time(max(p.sinceMs, *since)))
	}
	*since, *until = max(p.sinceMs, *since), p.untilMs
	if !statusGiven && !filter.Stuck {
		filter.Status = registry.StatusAny
	}
	return nil
}
