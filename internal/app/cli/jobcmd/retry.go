package jobcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func (g *group) jobRetry(n cmdline.Subject) *cobra.Command {
	var another bool
	cmd := &cobra.Command{
		Use:   "retry ID",
		Short: "Retry a waiting {job} now, or rerun a finished one under a new ID",
		Long: `If the {job} is waiting, for its next attempt or anything else, makes it ready now. If it has
finished, registers a copy with the same input and a new ID, caused by the original, and
prints the copy. It has the policy and limit keys of the original, and what is left of its delay.
It joins the back of a serial queue, is not created while another {job} has its unique key,
and is not debounced. It gets a new budget, as small as the original's own or shared ones.

Retrying an unsuccessful {job} is idempotent: if its work is running or has succeeded, in a copy
or because it was continued, the command prints that {job}. --again starts another copy. A
successful {job} is copied every time.

The copy runs every step again, even at-most-once work. To avoid repeating side effects,
use "{job} continue", which keeps the ID and the step results. A spawned child that did not
succeed is copied only with --again, because its parent would never read the copy.`,
		Example: "  holdfast {job} retry mail-1\n  holdfast {job} retry mail-1 --output json",
		Args:    n.OneID(),
	}
	cmd.Flags().BoolVar(&another, "again", false, "start another copy, regardless of earlier retries")
	cmd.RunE = g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
		record, err := endWait(ctx, s, args[0])
		if registry.CodeOf(err) != registry.CodeTerminal {
			return g.printer.Record(record, err)
		}
		if record, err = s.GetProcess(ctx, args[0]); err != nil {
			return err
		}
		if !record.Status.State.Terminal() { // another caller has just continued it
			return g.printer.Record(record, nil)
		}
		if record.Parent != nil && !record.Parent.Detached && unsuccessful(&record) && !another {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{ProcessID: record.ID, Field: "--again"},
				"the parent of `%s` would never read a copy, and might repeat its work: run %s %s continue %s, or add --again to start a copy anyway",
				record.ID, g.term.Program, n.Name, rules.ShellOperand(jobtext.CauseID(&record)))
		}
		next, earlier, err := nextRetry(ctx, s, record, another)
		if err != nil {
			return err
		}
		printEarlier := func(earlier *registry.ProcessRecord) error {
			g.term.Remark(fmt.Sprintf("%s was already retried or continued as this %s; use --again to start another copy", record.ID, n.Name))
			return g.printer.Record(*earlier, nil)
		}
		if earlier != nil {
			return printEarlier(earlier)
		}
		if preview, err := s.PreviewContinue(ctx, record.ID, registry.Continuation{}); err == nil {
			g.term.Remark(fmt.Sprintf("this copy reruns every step under a new ID; %s %s continue %s would keep the ID and %s", g.term.Program, n.Name, rules.ShellOperand(record.ID), previewText(preview)))
		}
		if ranOnceStep(ctx, s, &record) {
			g.term.Remark(fmt.Sprintf("warning: this copy runs the at-most-once steps of %s again, which may repeat their effects", record.ID))
		}
		if shared := slices.IndexFunc(record.Budgets, func(b registry.BudgetStatus) bool { return b.ProcessID != record.ID }); shared >= 0 {
			g.term.Remark(fmt.Sprintf("warning: this copy is a root with a new budget, so the budget of %s does not limit it", record.Budgets[shared].ProcessID))
		}
		if next.LargeInput, err = copyLargeInput(ctx, s, &record); err != nil {
			return err
		}
		copied, err := s.RegisterProcess(ctx, next)
		if err == nil && copied.ID != next.ID && copied.Status.State.Terminal() && unsuccessful(&copied) {
			// An earlier retry under this ID was merged into a process that has failed since.
			next.ID += "-" + strings.ToLower(rand.Text()[:6])
			copied, err = s.RegisterProcess(ctx, next)
		}
		if registry.CodeOf(err) == registry.CodeAlreadyExists { // another caller's repair may have come first
			if _, earlier, _ := nextRetry(ctx, s, record, another); earlier != nil {
				return printEarlier(earlier)
			}
		}
		return g.printer.Registered(next.ID, copied, err)
	})
	return cmd
}

// ranOnceStep reports whether a finished job is known to have started an at-most-once step.
func ranOnceStep(ctx context.Context, s remote.Server, job *registry.ProcessRecord) bool {
	// Only the cluster knows of a step without an entry, or in a child, and it tells by rejecting a
	// restart. An at-most-once job is rejected whatever its steps are.
	if job.Disposition != registry.OwnerBound {
		_, err := s.PreviewContinue(ctx, job.ID, registry.Continuation{Restart: true})
		if err == nil {
			return false
		}
		_, errWithOnce := s.PreviewContinue(ctx, job.ID, registry.Continuation{Restart: true, IncludeOnce: true})
		if errWithOnce == nil && registry.CodeOf(err) == registry.CodeInvalidArgument {
			return true
		}
	}
	// The job cannot be restarted for another reason, such as having completed.
	for event, err := range jobs.Events(ctx, s, job.ID, 0) {
		if err != nil {
			break
		}
		if entry := journal.Parse(&event); entry != nil && entry.Once {
			return true
		}
	}
	return false
}

// copyLargeInput stores the large input of a process again, because a value belongs to one process.
// It returns nil if the input is inline.
func copyLargeInput(ctx context.Context, s remote.Server, r *registry.ProcessRecord) (*registry.LargeValue, error) {
	if r.LargeInput == nil {
		return nil, nil
	}
	input, err := remote.ReadLarge(ctx, s, registry.ValueLocation{ProcessID: r.ID, Entry: registry.EntryInput}, r.LargeInput)
	if err != nil {
		return nil, err
	}
	stored, err := s.StoreValue(ctx, input)
	return &stored, err
}

// endWait ends the delay or suspension of a process. Only a read shows whether it is still queued behind
// another one.
func endWait(ctx context.Context, s remote.Server, id string) (registry.ProcessRecord, error) {
	record, err := s.UpdateProcess(ctx, id, registry.ProcessUpdate{NotBefore: new(registry.Moment)})
	if err != nil || record.Serial == nil {
		return record, err
	}
	return s.GetProcess(ctx, id)
}

// nextRetry returns the registration for a copy of a finished process, or the earlier retry or
// continued process that makes a new one unnecessary. Concurrent callers derive the same ID and so create only one copy.
func nextRetry(ctx context.Context, s remote.Server, ended registry.ProcessRecord, another bool) (next registry.ProcessRegistration, earlier *registry.ProcessRecord, err error) {
	next = ended.ProcessRegistration
	next.Parent = nil   // the copy is a root
	next.Debounce = nil // its old input must not replace a newer one
	next.NotBefore = registry.Moment{AtMs: ended.Runs.NotBeforeMs}
	next.EventTypes = rules.DeclaredEventTypes(next.EventTypes)
	next.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: ended.ID}
	random := strings.ToLower(rand.Text()[:6])
	if ended.Status.State == registry.StateCompleted {
		next.ID += "-" + random
		return next, nil, nil
	}
	// A retry of a retry counts as a retry of the original process.
	if cause := ended.Provenance.CausedBy; cause != nil && cause.Kind == registry.CausalProcess && strings.HasPrefix(ended.ID, cause.ProcessID+rules.RetryMark) {
		next.Provenance.CausedBy = cause
	}
	first := next.Provenance.CausedBy.ProcessID
	next.ID = first + rules.RetryMark + "r" + random // the letter tells it from the number of a retry
	if another {
		return next, nil, nil
	}
	original, err := s.GetProcess(ctx, first)
	if err != nil && !errors.Is(err, registry.ErrNotFound) {
		return next, nil, err
	}
	if err == nil && original.Identity.Kind == ended.Identity.Kind && runningOrCompleted(original.Status.State) {
		return next, &original, nil
	}
	retries := registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: first, IDPrefix: first + rules.RetryMark}
	count := uint64(0)
	for record, err := range remote.EachRecord(ctx, s, retries, 0) {
		if err != nil {
			return next, nil, err
		}
		// Retries of an earlier, pruned process with the same ID may still exist.
		if record.Life > original.Life && runningOrCompleted(record.Status.State) {
			return next, &record, nil
		}
		// Earlier retries may have been pruned, so continue from the highest number.
		n, _ := strconv.ParseUint(strings.TrimPrefix(record.ID, first+rules.RetryMark), 10, 32)
		count = max(count, n)
	}
	next.ID = first + rules.RetryMark + ui.Number(count+1)
	return next, nil, nil
}

func runningOrCompleted(state registry.ProcessState) bool {
	return state == registry.StateRunning || state == registry.StateCompleted
}
