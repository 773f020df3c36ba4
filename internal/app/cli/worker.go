package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

const (
	noWorkerText   = "no worker has asked for this kind"
	incompleteText = "the list may be incomplete: a new leader needs 90s to hear from all workers, and longer for older ones that are busy"
)

func (a *app) workerCommand() *cobra.Command {
	return noun("worker", "Run a command as a worker, and list the connected workers",
		`A worker is an application that claims jobs from the queue. The leader keeps the list of workers
in memory, so after an election it fills again as the workers call.`,
		"  holdfast worker run resize -- ./resize.sh\n  holdfast worker list", a.workerRun(), a.workerList())
}

func (a *app) workerList() *cobra.Command {
	var query registry.WorkerQuery
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the connected workers",
		Long: `Lists the workers that are waiting for a job, are running one, or have called in the last 90
seconds, followed by the kinds of jobs that none of them has asked for.

SLOTS shows the jobs that a worker is running, and how many it can run at once. Workers of
version 0.2.0 or older, and most HTTP workers, report neither their capacity nor their version,
and may be silent for a minute while they wait for a job. A hung handler has not returned although
its attempt is over. Restart a worker that has some: it gives only a limited number of their slots
to other jobs.`,
		Example: "  holdfast worker list\n  holdfast worker list --kind email --output json",
		Args:    cobra.NoArgs,
		RunE: a.calls(func(ctx context.Context, s server, _ []string) error {
			list, err := listWorkers(ctx, s, query)
			if err != nil {
				return err
			}
			if list.Workers == nil {
				list.Workers = []registry.Worker{}
			}
			return a.emit(list, func(t *table) { workerRows(t, &list) })
		}),
	}
	cmd.Flags().StringVar(&query.Kind, "kind", "", "only workers that accept this `kind` of job")
	return cmd
}

func listWorkers(ctx context.Context, s server, query registry.WorkerQuery) (registry.WorkerList, error) {
	workers, ok := s.(registry.Workers)
	if !ok {
		return registry.WorkerList{}, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "this registry does not list workers")
	}
	return workers.ListWorkers(ctx, query)
}

func workerRows(t *table, list *registry.WorkerList) {
	if list.Total == 0 {
		t.line("no workers are known")
	} else {
		t.row("NAME", "HOST", "VERSION", "SLOTS", "LAST CONTACT", "KINDS")
	}
	for _, w := range list.Workers {
		slots, contact, kinds := "?", "-", strings.Join(w.Kinds, ", ")
		if w.Slots > 0 {
			slots = number(w.Slots)
		}
		if w.Hung > 0 {
			slots += " (" + number(w.Hung) + " hung)"
		}
		if w.LastContactMs != nil {
			contact = since(0, *w.LastContactMs) + " ago"
		}
		if w.AllKinds {
			kinds = "(all)"
		}
		t.row(w.Name, cmp.Or(w.Host, "-"), cmp.Or(w.Version, "-"), number(w.Running)+"/"+slots, contact, kinds)
	}
	if uint64(len(list.Workers)) < list.Total {
		t.line(fmt.Sprintf("showing %d of %d workers: narrow the list with --kind", len(list.Workers), list.Total))
	}
	if !list.Complete {
		t.line(incompleteText)
	}
	unservedLines(t, list.Unserved)
	for _, c := range list.Unmatched {
		t.line(oneLine(shorten(c.Kind, maxNameBytes)) + ": no worker has the handler version or client library for " + counted(int(c.Ready), "ready job"))
	}
}

// unservedKinds returns nothing on error, because it only adds a hint to another result, and the
// cluster may be too old to list workers.
func unservedKinds(ctx context.Context, s server) []registry.WorkCount {
	list, _ := listWorkers(ctx, s, registry.WorkerQuery{Limit: 1})
	return list.Unserved
}

func unservedLines(t *table, kinds []registry.WorkCount) {
	for _, c := range kinds {
		t.line(oneLine(shorten(c.Kind, maxNameBytes)) + ": " + noWorkerText)
	}
	if len(kinds) == registry.MaxWorkCounts {
		t.line(fmt.Sprintf("only the first %d kinds without a worker are shown", len(kinds)))
	}
}
