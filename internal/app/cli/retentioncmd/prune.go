package retentioncmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobflags"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

// Bounds on the count in the confirmation prompt, where a large number need not be exact.
const (
	maxPreviewed = 1_000
	maxLookedAt  = 20_000
)

func Prune(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term: term, conn: conn}
	var olderThan time.Duration
	var yes bool
	f := jobflags.Filter{Base: registry.ProcessListFilter{Status: registry.StatusAny}}
	cmd := &cobra.Command{
		Use:   "prune --older-than DURATION",
		Short: "Delete old finished processes",
		Long: `Permanently deletes every finished process whose last update is older than --older-than on
the cluster clock, along with its events, wake acks, handle grants and lease, and reports
the count. Deleted IDs can be registered again.

The filters of "process list" restrict what is deleted. A spawned child is deleted only with
its root, whatever its own age, kind and status, unless it is detached. If it is unfinished, it
is canceled first, but a tree with an unfinished compensating child is skipped. No other
unfinished process is deleted. A job that another job still needs is spared, and counted.

The command asks for confirmation unless --yes is given. An interrupted prune never leaves
a process partly deleted; run it again to finish. Raise --timeout for large deletions.`,
		Example: "  holdfast process prune --older-than 168h\n  holdfast process prune --older-than 24h --kind email --status completed\n  holdfast process prune --older-than 720h --yes --timeout 10m --output json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().DurationVar(&olderThan, "older-than", 0, "minimum time since the last update, for example 168h")
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	f.Bind(cmd.Flags(), cmdline.ProcessSubject)
	cmdline.Require(cmd, "older-than")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		filter, err := f.Read(), f.CheckGiven(cmd)
		switch {
		case err != nil:
			return err
		case filter.Status == registry.StatusRunning:
			return cmdline.Usagef("--status", "running processes are never deleted: use another --status, or omit it")
		case olderThan < 0:
			return cmdline.Usagef("--older-than", "--older-than must not be negative, for example 168h")
		case !yes && !g.term.Interactive():
			return ui.CannotConfirm("delete")
		}
		cutoffMs, err := g.confirmCutoff(cmd, olderThan, filter, yes)
		if err != nil {
			return err
		}
		return g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			prune := func() (registry.ProcessPruneReport, error) { return s.PruneProcesses(ctx, cutoffMs, filter) }
			if jobflags.SelectsAll(&filter) {
				prune = func() (registry.ProcessPruneReport, error) { return s.PruneTerminalProcesses(ctx, cutoffMs) }
			}
			report, err := prune()
			return g.term.EmitResult(report, err, func(t *ui.Table) {
				t.Row("deleted processes", ui.Number(report.PrunedProcesses))
				t.Row("deleted events", ui.Number(report.PrunedEvents))
				t.Row("last updated before", ui.Time(cutoffMs))
				if report.SparedJobs > 0 {
					t.Row("spared jobs", ui.Number(report.SparedJobs))
					t.Line("Other jobs still need them. Prune again once those have completed, or cancel and prune those too.")
				}
				if status, _ := s.GetArchive(ctx); status.Last > status.Cursor.Position { // the call only adds a hint
					t.Line("The archive has yet to store " + describeBacklog(&status) + ", whose memory is freed only then.")
				}
			})
		})(cmd, args)
	}
	return cmd
}

// confirmCutoff computes the cutoff on the cluster clock and asks for confirmation. --timeout
// applies to the calls only, not to the prompt.
func (g *group) confirmCutoff(cmd *cobra.Command, olderThan time.Duration, filter registry.ProcessListFilter, yes bool) (cutoffMs uint64, err error) {
	var matches int
	var more bool
	err = g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) (err error) {
		nowMs, err := clusterClock(ctx, s)
		if err != nil {
			return err
		}
		if ago := uint64(olderThan.Milliseconds()); ago < nowMs {
			cutoffMs = nowMs - ago
		}
		if !yes {
			matches, more, err = countPrunable(ctx, s, filter, func(r *registry.ProcessRecord) bool { return r.UpdatedAtMs < cutoffMs })
		}
		return err
	})(cmd, nil)
	if err != nil || yes {
		return cutoffMs, err
	}
	what := ui.Count(matches, "process")
	if more {
		what = "at least " + what
	}
	which := "every finished process"
	if !jobflags.SelectsAll(&filter) {
		which = "every matching finished process"
	}
	question := fmt.Sprintf("This deletes %s last updated before %s\n"+
		"(cluster clock), with all its data and attached children: currently %s.\nJobs that other jobs still need are spared. Type yes to continue: ", which, ui.Time(cutoffMs), what)
	return cutoffMs, g.term.Confirm(cmd.Context(), question, ui.NotConfirmed("not confirmed; nothing was deleted"))
}

// clusterClock returns the current time on the cluster clock. A read only reports the time of the
// last log entry, which may be old, so this commits a no-op: it releases a nonexistent lease.
func clusterClock(ctx context.Context, s remote.Server) (nowMs uint64, err error) {
	var answer registry.AnswerInfo
	nothing := registry.ProcessLeaseCompletion{ProcessID: "no process, only the time", LeaseToken: cmdline.RandomID()}
	err = s.CompleteProcessLease(registry.WithAnswerInfo(ctx, &answer), nothing)
	return answer.ClockMs, err
}

// countPrunable counts the finished processes that match filter and may, with the attached children
// that go with them. If more is true, it stopped early and the count is a lower bound.
func countPrunable(ctx context.Context, s remote.Server, filter registry.ProcessListFilter, may func(*registry.ProcessRecord) bool) (matches int, more bool, err error) {
	lookedAt := 0
	states := []registry.StatusFilter{filter.Status}
	if filter.Status == registry.StatusAny {
		states = []registry.StatusFilter{registry.StatusCompleted, registry.StatusFailed, registry.StatusCancelled, registry.StatusAbandoned}
	}
	for _, filter.Status = range states {
		for record, err := range remote.EachRecord(ctx, s, filter, maxLookedAt) {
			if err != nil {
				return matches, more, err
			}
			if attached := record.Parent != nil && !record.Parent.Detached; !attached && may(&record) {
				matches += 1 + int(jobtext.CountsOf(record.Descendants).Total())
			}
			lookedAt++
			if matches >= maxPreviewed || lookedAt >= maxLookedAt {
				return matches, true, nil
			}
		}
	}
	return matches, false, nil
}
