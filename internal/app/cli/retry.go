package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (a *app) jobRetry(n subject) *cobra.Command {
	var another bool
	cmd := &cobra.Command{
		Use:   "retry ID",
		Short: "Run a {job} again now",
		Long: `Makes a {job} ready that waits for its next attempt, or for anything else. One that
has ended stays ended: then this registers a new one with the same input, caused by
the old one, and shows that.

What did not succeed is run again once: while the new {job} runs, and when it has
succeeded, a repeated retry shows it. --again starts another one. What has succeeded
is run again each time.

The new {job} does every step again, under another id. "{job} continue" keeps the id
and the results of steps, so that nothing is paid twice.`,
		Example: "  holdfast {job} retry mail-1\n  holdfast {job} retry mail-1 --output json",
		Args:    n.oneID(),
	}
	cmd.Flags().BoolVar(&another, "again", false, "start another one, whatever became of earlier retries")
	cmd.RunE = a.calls(func(ctx context.Context, s server, args []string) error {
		record, err := s.UpdateProcess(ctx, args[0], registry.ProcessUpdate{NotBefore: &registry.Moment{}})
		if registry.CodeOf(err) != registry.CodeTerminal {
			return a.showRecord(record, err)
		}
		if record, err = s.GetProcess(ctx, args[0]); err != nil {
			return err
		}
		next, earlier, err := nextRetry(ctx, s, record, another)
		if err != nil {
			return err
		}
		if earlier != nil {
			if a.output == outputText {
				fmt.Fprintf(a.stderr, "%s was run again already, as this %s; --again starts another one\n", record.ID, n.name)
			}
			return a.showRecord(*earlier, nil)
		}
		if preview, err := s.PreviewContinue(ctx, record.ID, registry.Continuation{}); err == nil && a.output == outputText {
			fmt.Fprintln(a.stderr, oneLine(fmt.Sprintf("this copy does every step again, under another id. %s %s continue %s would keep the id, and %s", a.program, n.name, record.ID, previewText(preview))))
		}
		return a.showRecord(s.RegisterProcess(ctx, next))
	})
	return cmd
}

// nextRetry returns how to run an ended process again, or an earlier retry that makes this
// needless. Two callers at the same time get the same id, and so one process.
func nextRetry(ctx context.Context, s server, ended registry.ProcessRecord, another bool) (next registry.ProcessRegistration, earlier *registry.ProcessRecord, err error) {
	next = ended.ProcessRegistration
	next.EventTypes = rules.DeclaredEventTypes(next.EventTypes)
	next.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: ended.ID}
	random := strings.ToLower(rand.Text()[:6])
	if ended.Status.State == registry.StateCompleted {
		next.ID += "-" + random
		return next, nil, nil
	}
	// The retry of a retry is one of the first process.
	if cause := ended.Provenance.CausedBy; cause != nil && cause.Kind == registry.CausalProcess && strings.HasPrefix(ended.ID, cause.ProcessID+rules.RetryMark) {
		next.Provenance.CausedBy = cause
	}
	first := next.Provenance.CausedBy.ProcessID
	next.ID = first + rules.RetryMark + random
	if another {
		return next, nil, nil
	}
	// An earlier process of the same id may be pruned, and its retries still be there.
	life := ended.Life
	if first != ended.ID {
		record, err := s.GetProcess(ctx, first)
		if err != nil && !errors.Is(err, registry.ErrNotFound) {
			return next, nil, err
		}
		life = record.Life
	}
	retries := registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: first, IDPrefix: first + rules.RetryMark}
	count := uint64(0)
	for record, err := range registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return s.ListProcesses(ctx, retries, page)
	}) {
		if err != nil {
			return next, nil, err
		}
		if state := record.Status.State; record.Life > life && (state == registry.StateRunning || state == registry.StateCompleted) {
			return next, &record, nil
		}
		// Earlier ones may be pruned, so the greatest number counts.
		n, _ := strconv.ParseUint(strings.TrimPrefix(record.ID, first+rules.RetryMark), 10, 32)
		count = max(count, n)
	}
	next.ID = first + rules.RetryMark + number(count+1)
	return next, nil, nil
}

func (a *app) leaseList() *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List who runs what now",
		Long:    "Lists the leases that have not ended, with their owners, by process id. It asks for the lease of each running process, so it takes a moment where there are many.",
		Example: "  holdfast lease list\n  holdfast lease list --output json",
		Args:    cobra.NoArgs,
		RunE: a.calls(func(ctx context.Context, s server, _ []string) error {
			var answer registry.AnswerInfo
			ctx = registry.WithAnswerInfo(ctx, &answer)
			leases := []registry.ProcessLease{}
			for record, err := range registry.Each(ctx, s.ListNonTerminal) {
				if err != nil {
					return err
				}
				lease, err := s.GetProcessLease(ctx, record.ID)
				if err != nil {
					return err
				}
				if lease != nil && lease.ExpiresAtMs > answer.ClockMs {
					leases = append(leases, *lease)
				}
			}
			return a.emit(leases, func(t *table) {
				if len(leases) == 0 {
					t.line("no leases")
					return
				}
				t.row("PROCESS", "OWNER", "FENCING TOKEN", "SINCE", "ENDS IN")
				for _, l := range leases {
					t.row(l.ProcessID, l.Owner.OwnerID, number(l.FencingToken), since(l.ClaimedAtMs, answer.ClockMs)+" ago", since(answer.ClockMs, l.ExpiresAtMs))
				}
			})
		}),
	}
}
