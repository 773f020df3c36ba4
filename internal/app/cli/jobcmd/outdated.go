package jobcmd

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobflags"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// journalReaders is how many journals a scan has in memory at a time.
const journalReaders = 16

type outdatedJob struct {
	ID     string `json:"id"`
	Kind   string `json:"kind"`
	State  string `json:"state"`
	Reason string `json:"reason"`
}

func (g *group) jobOutdated() *cobra.Command {
	f := jobflags.Filter{Base: registry.ProcessListFilter{Status: registry.StatusRunning}}
	cmd := &cobra.Command{
		Use:   "outdated",
		Short: "List the jobs that only a worker of 0.7.0 can finish",
		Long: `Lists the unfinished plain jobs whose journals a newer worker cannot replay exactly. It reads the
journals itself, so it also works before the upgrade, and has no time limit unless --timeout is given.
A job may be added later: while a worker of 0.7.0 runs it, or when a newer worker first replays it.
With --status any, it also lists the unsuccessful jobs that may need such a worker if they are continued.

The exit code is 8 if it lists a job, and 0 if none is left.`,
		Example: "  holdfast job outdated\n  holdfast job outdated --kind order --status any --output json",
		Args: func(cmd *cobra.Command, args []string) error {
			return cmp.Or(cobra.NoArgs(cmd, args), f.CheckPeriods())
		},
		RunE: g.conn.Walks(func(ctx context.Context, s remote.Server, _ []string) error {
			found, err := g.findOutdated(ctx, s, f.Read())
			err = g.term.EmitResult(found, err, func(t *ui.Table) {
				t.Header(len(found), "no job needs a worker of 0.7.0", "ID", "KIND", "STATE", "ITS JOURNAL HAS")
				for _, job := range found {
					t.Row(job.ID, job.Kind, job.State, job.Reason)
				}
			})
			if err != nil || len(found) == 0 {
				return err
			}
			g.term.Remark("for each of these jobs, " + jobtext.Printer{Term: g.term}.OutdatedAdvice("ID"))
			return cmdline.ExitStatus(exitProblems)
		}),
	}
	f.Bind(cmd.Flags(), cmdline.JobSubject)
	return cmd
}

// findOutdated returns the outdated jobs that match a filter, ordered by ID.
func (g *group) findOutdated(ctx context.Context, s remote.Server, filter registry.ProcessListFilter) ([]outdatedJob, error) {
	if denied, err := kindDenied(ctx, s, filter.Kind); denied || err != nil {
		return nil, cmp.Or(err, errors.New(jobtext.KindDeniedText))
	}
	var checked atomic.Int64
	defer g.term.Every(5*time.Second, func() { g.term.Notice("checked %d jobs so far", checked.Load()) })()
	var mu sync.Mutex
	found := []outdatedJob{}
	readers, ctx := errgroup.WithContext(ctx)
	readers.SetLimit(journalReaders)
	for record, err := range remote.EachRecord(ctx, s, filter, math.MaxInt) {
		if err != nil {
			return nil, cmp.Or(readers.Wait(), err)
		}
		readers.Go(func() error {
			reason, err := whyOutdated(ctx, s, &record)
			checked.Add(1)
			mu.Lock()
			defer mu.Unlock()
			if reason != "" {
				found = append(found, outdatedJob{record.ID, record.Identity.Kind, record.Status.State.String(), reason})
			}
			return err
		})
	}
	err := readers.Wait()
	slices.SortFunc(found, func(a, b outdatedJob) int { return strings.Compare(a.ID, b.ID) })
	return found, err
}

// whyOutdated returns what only a worker of 0.7.0 can replay in a job's journal, or "".
func whyOutdated(ctx context.Context, s remote.Server, r *registry.ProcessRecord) (string, error) {
	if !jobtext.IsJob(r) || !jobtext.HasBegun(r) || rules.HasTurns(r) || r.Status.State == registry.StateCompleted {
		return "", nil
	}
	if r.Runs.Lenient && r.Runs.Cancellation == nil {
		return "", nil
	}
	events, err := jobs.ReadEvents(ctx, s, r.ID, 0)
	if errors.Is(err, registry.ErrNotFound) { // retention has deleted the job since it was listed
		return "", nil
	}
	recorded := journal.Load(events)
	if r.Runs.Lenient && !recorded.HasBegunCleanup(r) {
		return "", err
	}
	reason := recorded.Unadoptable(journal.LastContinue(r))
	if r.Runs.Journal == registry.JournalTrace {
		reason = cmp.Or(reason, "calls that a newer worker has failed to replay")
	}
	return reason, err
}
