package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

// The limits of the preview. It is for a person, so a large number need not be
// exact.
const (
	maxPreviewed = 1_000
	maxLookedAt  = 20_000
)

func (a *app) processPrune() *cobra.Command {
	var olderThan time.Duration
	var yes bool
	f := filterFlags{filter: registry.ProcessListFilter{Status: registry.StatusAny}}
	cmd := &cobra.Command{
		Use:   "prune --older-than TIME",
		Short: "Delete processes that ended long ago",
		Long: `Deletes every process that has ended and was last updated longer ago than a time,
with its events, wake acks, grants and lease, and reports how many there were. The
time is counted on the cluster's clock. Running processes are never deleted. What
is deleted cannot be brought back; its ids can be registered again.

With the filters of "process list" only what they select is deleted. A job that still
runs may look for the ones that it has started: see --caused-by.

It says what it is about to delete, and asks, unless --yes is given. A prune that
is interrupted has deleted whole processes only, and goes on when it is repeated.
Give it more time with --timeout if there is much to delete.`,
		Example: "  holdfast process prune --older-than 168h\n  holdfast process prune --older-than 24h --kind email --status completed\n  holdfast process prune --older-than 720h --yes --timeout 10m --output json",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().DurationVar(&olderThan, "older-than", 0, "how long ago the last update must be, for example 168h")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	f.bind(cmd.Flags(), processSubject)
	require(cmd, "older-than")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		filter, err := f.read(), f.checkGiven(cmd)
		switch {
		case err != nil:
			return err
		case filter.Status == registry.StatusRunning:
			return wrongUsage("--status", "running processes are never deleted: give another --status, or none")
		case olderThan < 0:
			return wrongUsage("--older-than", "--older-than must not be negative, for example 168h")
		case !yes && !a.interactive():
			return wrongUsage("--yes", "there is nobody to be asked, since stdin is no terminal: give --yes to delete without a question")
		}
		cutoffMs, ok, err := a.confirmCutoff(cmd, olderThan, filter, yes)
		if err != nil || !ok {
			return err
		}
		return a.calls(func(ctx context.Context, s server, _ []string) error {
			prune := func() (registry.ProcessPruneReport, error) { return s.PruneProcesses(ctx, cutoffMs, filter) }
			if selectsAll(&filter) {
				prune = func() (registry.ProcessPruneReport, error) { return s.PruneTerminalProcesses(ctx, cutoffMs) }
			}
			report, err := prune()
			if err != nil {
				return err
			}
			return a.emit(report, func(t *table) {
				t.row("deleted processes", number(report.PrunedProcesses))
				t.row("deleted events", number(report.PrunedEvents))
				t.row("last updated before", atTime(cutoffMs))
			})
		})(cmd, args)
	}
	return cmd
}

// confirmCutoff returns the cutoff in the cluster's time, and asks whether to
// go on. --timeout limits only the calls, not the question.
func (a *app) confirmCutoff(cmd *cobra.Command, olderThan time.Duration, filter registry.ProcessListFilter, yes bool) (cutoffMs uint64, ok bool, err error) {
	var matches int
	var more bool
	err = a.calls(func(ctx context.Context, s server, _ []string) (err error) {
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
		return cutoffMs, err == nil, err
	}
	what := counted(matches, "process")
	if more {
		what = "at least " + what
	}
	which := "every process"
	if !selectsAll(&filter) {
		which = "every selected process"
	}
	question := fmt.Sprintf("This deletes %s that ended and was last updated before %s\n"+
		"on the cluster's clock, with all that belongs to it: %s at the moment.\nType yes to go on: ", which, atTime(cutoffMs), what)
	agreed, err := a.ask(cmd.Context(), question)
	if err == nil && !agreed {
		err = registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "--yes"}, "nothing was deleted, because the answer was not yes")
	}
	return cutoffMs, agreed, err
}

// clusterClock returns the time of the cluster. A read would only return the
// time of the last entry, which may be long ago. So this makes an entry without
// effect: it releases a lease that does not exist.
func clusterClock(ctx context.Context, s server) (nowMs uint64, err error) {
	var answer registry.AnswerInfo
	nothing := registry.ProcessLeaseCompletion{ProcessID: "no process, only the time", LeaseToken: randomID()}
	err = s.CompleteProcessLease(registry.WithAnswerInfo(ctx, &answer), nothing)
	return answer.ClockMs, err
}

// countPrunable counts what has ended and may go. more means that it stopped
// early.
func countPrunable(ctx context.Context, s server, filter registry.ProcessListFilter, may func(*registry.ProcessRecord) bool) (matches int, more bool, err error) {
	lookedAt := 0
	states := []registry.StatusFilter{filter.Status}
	if filter.Status == registry.StatusAny {
		states = []registry.StatusFilter{registry.StatusCompleted, registry.StatusFailed, registry.StatusCancelled, registry.StatusAbandoned}
	}
	for _, filter.Status = range states {
		list := func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
			page.Size = registry.MaxPageSize
			return s.ListProcesses(ctx, filter, page)
		}
		for record, err := range registry.Each(ctx, list) {
			if err != nil {
				return matches, more, err
			}
			if may(&record) {
				matches++
			}
			if lookedAt++; matches >= maxPreviewed || lookedAt >= maxLookedAt {
				return matches, true, nil
			}
		}
	}
	return matches, false, nil
}

// isTerminal tells whether a file is a character device other than /dev/null.
func isTerminal(file *os.File) bool {
	info, err := file.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	nobody, err := os.Stat(os.DevNull)
	return err == nil && !os.SameFile(info, nobody)
}

// ask writes a question to stderr and reads a line. Only "yes" is yes. If the
// context ends first, a goroutine continues reading, but then the program ends
// too.
func (a *app) ask(ctx context.Context, question string) (bool, error) {
	fmt.Fprint(a.stderr, question)
	type reply struct {
		line string
		err  error
	}
	replies := make(chan reply, 1)
	go func() {
		line, err := bufio.NewReader(io.LimitReader(a.stdin, 1<<10)).ReadString('\n')
		replies <- reply{line, err}
	}()
	select {
	case r := <-replies:
		if r.err != nil && !errors.Is(r.err, io.EOF) {
			return false, fmt.Errorf("read the answer: %w", r.err)
		}
		return strings.TrimSpace(r.line) == "yes", nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}
