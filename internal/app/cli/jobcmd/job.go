// Package jobcmd has the commands that inspect and repair jobs: job, bulk, and what process shares with job.
package jobcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/submitcmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
)

type group struct {
	term    *ui.Terminal
	conn    *remote.Connector
	printer jobtext.Printer
}

func Job(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn, jobtext.Printer{Term: term}}
	return cmdline.Noun("job", "Submit, signal, inspect, cancel and repair jobs",
		`A job is a process that was submitted through the job API or created by a cron schedule.
Except for submit, signal, questions, answer, logs, value, budget, check and outdated, these commands are
shared with "holdfast process" and do not distinguish jobs from other processes: lists and filters match both.
Only locks are left out: see "holdfast lock".`,
		`  holdfast job submit resize '{"file":"a.png"}' --wait
  holdfast job list --stuck
  holdfast job history order-17
  holdfast job logs -f order-17
  holdfast job continue order-17`,
		append(Shared(g.term, g.conn, cmdline.JobSubject), submitcmd.Submit(g.term, g.conn), g.jobSignal(), g.jobQuestions(), g.jobAnswer(), g.jobLogs(), g.jobValue(), g.jobBudget(), g.jobCheck(), g.jobOutdated())...)
}

// Shared returns the subcommands that "job" and "process" have in common.
func Shared(term *ui.Terminal, conn *remote.Connector, n cmdline.Subject) []*cobra.Command {
	g := &group{term, conn, jobtext.Printer{Term: term}}
	commands := []*cobra.Command{
		g.jobGet(n), g.jobList(n), g.jobTree(n), g.jobAwait(n), g.jobHistory(n), g.jobCancel(n),
		g.jobContinue(n), g.jobRestart(n), g.jobRetry(n), g.jobRelease(n),
	}
	for _, cmd := range commands {
		cmd.Short, cmd.Long, cmd.Example = n.Expand(cmd.Short), n.Expand(cmd.Long), n.Expand(cmd.Example)
	}
	return commands
}

const statusHelp = `An unfinished {job} is queued (ready for a worker), running, waiting (for a time, a signal, a
child, a limit or a budget) or backing off (before a retry). For --status and in the JSON field
status, all four are running.`

func (g *group) jobGet(n cmdline.Subject) *cobra.Command {
	return &cobra.Command{
		Use:   "get ID",
		Short: "Show the status of a {job}",
		Long: `Prints the current record of a {job}: its input, status and attempts, its latest progress, its
usage and budgets, and its output once it has finished. Of a large input or result it shows only
the size, the hash and the command that prints it.

For a {job} that records turns or has an error, it also reads the journal, except with --output json.
It counts the items of each outermost map by the calls that they have recorded, and ends with the
error's traceback.

` + statusHelp,
		Example: "  holdfast {job} get hello\n  holdfast {job} get hello --output json",
		Args:    n.OneID(),
		RunE: g.conn.Calls(func(ctx context.Context, s remote.Server, args []string) error {
			r, err := s.GetProcess(registry.WithView(ctx), args[0])
			if err != nil {
				return err
			}
			return g.printer.Details(ctx, s, r, g.conn.Timeout/2)
		}),
	}
}

func (g *group) jobAwait(n cmdline.Subject) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "await ID",
		Short: "Wait for a {job} to finish",
		Long: `Waits for a {job} to finish and prints its output. The wait survives node failures and leader
changes, and has no time limit unless --timeout is given on the command line.

The exit code reflects the outcome: 0 succeeded, 5 failed, 6 canceled, 7 abandoned. Code 1
means an error: the {job} is unknown, was pruned meanwhile, or did not finish in time.`,
		Example: "  holdfast {job} await hello\n  holdfast {job} await hello --timeout 5m --output json",
		Args:    n.OneID(),
	}
	cmd.RunE = g.conn.Waits(func(ctx context.Context, s remote.Server, w remote.Streams, args []string) error {
		output, err := awaitOutput(ctx, s, w, args[0])
		if remote.Interrupted(ctx, err) {
			return fmt.Errorf("%s `%s` has not finished: --timeout expired or the wait was interrupted (%w)", n.Name, args[0], err)
		} else if err != nil {
			return err
		}
		if err := g.showOutput(output); err != nil {
			return err
		}
		return cmdline.ExitFor(output.Kind.State())
	})
	return cmd
}

// awaitOutput waits for a process to finish, and returns its output with the whole result.
func awaitOutput(ctx context.Context, s remote.Server, w remote.Streams, id string) (output registry.ProcessAwaitOutput, err error) {
	if registry.OptionsFrom(ctx).WithoutLocks { // a watch has no call options, and would wait for a lock
		if _, err := s.GetProcess(ctx, id); jobs.NamesLock(err) {
			return output, err
		}
	}
	end, err := remote.AwaitEnd(ctx, w, id)
	if err != nil {
		return output, err
	}
	output = end.Semantics.Terminal.AwaitOutput
	if end.Large != nil {
		output.Value, err = remote.ReadLarge(ctx, s, registry.ValueLocation{ProcessID: id, Entry: registry.EntryResult}, end.Large)
	}
	return output, err
}

func (g *group) showOutput(output registry.ProcessAwaitOutput) error {
	return g.term.Emit(output, func(t *ui.Table) {
		t.Row("type", output.Kind.String())
		if output.Kind == registry.OutputSuccess {
			t.Row("value", ui.Compact(output.Value))
		}
		t.Fact("class", output.Class.String())
		t.Fact("code", output.Code)
		t.Fact("message", output.Message)
		if output.Raw != nil {
			t.Row("raw", ui.Compact(output.Raw))
		}
		if evidence := output.Evidence; evidence != nil {
			t.Row("writer", evidence.Writer.String())
			if evidence.Owner != nil {
				t.Row("owner", evidence.Owner.OwnerID)
			}
		}
	})
}
