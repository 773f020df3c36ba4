package jobcmd

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// releasedAtOnce is the size of a page whose jobs are released concurrently, so that they share commits.
const releasedAtOnce = 200

// releasesHeld adds --held to the command `release`. It starts no bulk operation, because no bulk
// action changes limit keys.
func (g *group) releasesHeld(n cmdline.Subject, cmd *cobra.Command, spec *registry.BulkSpec) {
	held := cmd.Flags().Bool("held", false, "release from the hold of a restore, and keep any delay or suspension")
	endWaits := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*held {
			return endWaits(cmd, args)
		}
		for _, flag := range []string{"lenient", "spread", "over", "reason", "dry-run"} {
			if cmd.Flags().Changed(flag) {
				return cmdline.Usagef("--"+flag, "--held does not take --%s: omit it. To preview the filters, pass them to `%s list`", flag, n.Name)
			}
		}
		if len(args) == 0 {
			return g.releaseAllHeld(n, cmd, spec.Filter)
		}
		return g.printer.Record(remote.Get(g.conn, cmd, func(s remote.Server, ctx context.Context) (registry.ProcessRecord, error) {
			job, err := s.GetProcess(ctx, args[0])
			if err != nil {
				return job, err
			}
			return releaseHeld(ctx, s, &job)
		}))
	}
}

func releaseHeld(ctx context.Context, s remote.Server, job *registry.ProcessRecord) (registry.ProcessRecord, error) {
	return s.UpdateProcess(ctx, job.ID, registry.ProcessUpdate{LimitKeys: &registry.LimitKeys{Keys: rules.WithoutHold(job.LimitKeys)}})
}

// releaseAllHeld gives each page a timeout of its own.
func (g *group) releaseAllHeld(n cmdline.Subject, cmd *cobra.Command, filter registry.ProcessListFilter) error {
	var released atomic.Int64
	request := registry.PageRequest{Size: releasedAtOnce}
	releasePage := g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
		page, err := s.ListProcesses(ctx, filter, request)
		if err != nil {
			return err
		}
		request.Token = page.NextToken
		var releases errgroup.Group
		for _, job := range page.Items {
			if !slices.Contains(job.LimitKeys, rules.HoldKey) {
				continue
			}
			releases.Go(func() error {
				_, err := releaseHeld(ctx, s, &job)
				switch registry.CodeOf(err) {
				case registry.CodeTerminal, registry.CodeNotFound:
					return nil
				}
				if err == nil {
					released.Add(1)
				}
				return err
			})
		}
		return releases.Wait()
	})
	for pages := 1; ; pages++ {
		if err := releasePage(cmd, nil); err != nil {
			g.term.Remark(fmt.Sprintf("released %d before this error: run the command again for the others", released.Load()))
			return err
		}
		if request.Token == "" {
			break
		}
		if pages%50 == 0 {
			g.term.Remark(fmt.Sprintf("released %d so far", released.Load()))
		}
	}
	count := released.Load()
	return g.term.Emit(map[string]int64{"released": count}, func(t *ui.Table) { t.Line("released " + ui.Count(int(count), n.Name)) })
}
