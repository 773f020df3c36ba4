// Package workercmd has the command worker.
package workercmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

type group struct {
	term *ui.Terminal
	conn *remote.Connector
}

func Worker(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	return cmdline.Noun("worker", "Run a command as a worker, and list the connected workers",
		`A worker is an application that claims jobs from the queue. The leader keeps the list of workers
in memory, so after an election it fills again as the workers call.`,
		"  holdfast worker run resize -- ./resize.sh\n  holdfast worker list", g.workerRun(), g.workerList())
}

func (g *group) workerList() *cobra.Command {
	var query registry.WorkerQuery
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the connected workers, and the handler versions in use",
		Long: `Lists the workers that are waiting for a job, are running one, or have called in the last 90
seconds, followed by the kinds of jobs that none of them has asked for.

SLOTS shows the jobs that a worker is running, and how many it can run at once. Most HTTP workers
report neither their capacity nor their version, and may be silent for a minute while they wait for
a job. A hung handler has not returned although its attempt is over. Restart a worker that has some:
it gives only a limited number of their slots to other jobs.

During an upgrade, lines below the table name the workers that wait for the storage format, and those
that still replay plain jobs as 0.7.0 did.

A second table counts the jobs and workers of each handler version, for the kinds that have versions:

  UNFINISHED    jobs that still need the code for this version
  UNSUCCESSFUL  failed, canceled or abandoned jobs, which need it if they are continued
  WORKERS       workers that give this version to new jobs

These kinds no longer need the code for any other version. A job has no version until a handler
begins it. "job list --kind KIND --handler-version N" lists the jobs.`,
		Example: "  holdfast worker list\n  holdfast worker list --kind email --output json",
		Args:    cobra.NoArgs,
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, _ []string) error {
			list, err := s.ListWorkers(ctx, query)
			if err != nil {
				return err
			}
			if list.Workers == nil {
				list.Workers = []registry.Worker{}
			}
			return g.term.Emit(list, func(t *ui.Table) {
				workerRows(t, &list)
				g.versionRows(t, list.HandlerVersions)
			})
		}),
	}
	cmd.Flags().StringVar(&query.Kind, "kind", "", "only the workers and handler versions of this `kind` of job")
	return cmd
}

func workerRows(t *ui.Table, list *registry.WorkerList) {
	if list.KindAllowed != nil && !*list.KindAllowed {
		t.Line(jobtext.KindDeniedText)
		return
	}
	t.Header(int(list.Total), "no workers are known", "NAME", "HOST", "VERSION", "SLOTS", "LAST CONTACT", "KINDS")
	for _, w := range list.Workers {
		slots, contact := "?", "-"
		if w.Slots > 0 {
			slots = ui.Number(w.Slots)
		}
		if w.Hung > 0 {
			slots += " (" + ui.Number(w.Hung) + " hung)"
		}
		if w.LastContactMs != nil {
			contact = ui.Since(0, *w.LastContactMs) + " ago"
		}
		t.Row(w.Name, cmp.Or(w.Host, "-"), cmp.Or(w.Version, "-"), ui.Number(w.Running)+"/"+slots, contact, kindsOf(&w))
	}
	if uint64(len(list.Workers)) < list.Total {
		t.Line(fmt.Sprintf("showing %d of %d workers: narrow the list with --kind", len(list.Workers), list.Total))
	}
	upgradeLines(t, list.Workers)
	if !list.Complete {
		t.Line(jobtext.IncompleteText)
	}
	jobtext.UnservedLines(t, list.Unserved)
	for _, c := range list.Unmatched {
		t.Line(ui.OneLine(ui.Shorten(c.Kind, ui.MaxNameBytes)) + ": no worker has the client library for " + ui.Count(int(c.Ready), "queued job"))
	}
}
