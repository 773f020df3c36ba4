package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/registry"
)

// subject is the noun under which a shared command is called. "job" and "process" share one
// implementation of these commands, and differ only in the wording of help, errors and hints.
type subject struct{ name, plural string }

var (
	jobSubject     = subject{"job", "jobs"}
	processSubject = subject{"process", "processes"}
)

// subjectOf returns the noun for hints about cmd: "job" under the job command, otherwise "process".
func subjectOf(cmd *cobra.Command) subject {
	if cmd.HasParent() && cmd.Parent().Name() == jobSubject.name {
		return jobSubject
	}
	return processSubject
}

// expand fills the placeholders {job} and {jobs} in a constant text.
func (n subject) expand(text string) string {
	return strings.NewReplacer("{job}", n.name, "{jobs}", n.plural).Replace(text)
}

// oneID requires the ID as the only argument.
func (n subject) oneID() cobra.PositionalArgs { return one(n.name + " id") }

func (a *app) jobCommand() *cobra.Command {
	return noun("job", "Submit, signal, inspect, cancel and repair jobs",
		`A job is a process that was submitted through the job API or created by a cron schedule.
Except for submit, signal, answer, logs and value, these commands are shared with "holdfast
process" and do not distinguish jobs from other processes: lists and filters match both.`,
		`  holdfast job submit resize '{"file":"a.png"}' --wait
  holdfast job list --stuck
  holdfast job history order-17
  holdfast job logs -f order-17
  holdfast job continue order-17`,
		append(a.sharedCommands(jobSubject), a.jobSubmit(), a.jobSignal(), a.jobAnswer(), a.jobLogs(), a.jobValue())...)
}

// sharedCommands returns the subcommands that "job" and "process" have in common.
func (a *app) sharedCommands(n subject) []*cobra.Command {
	commands := []*cobra.Command{
		a.jobGet(n), a.jobList(n), a.jobTree(n), a.jobAwait(n), a.jobHistory(n), a.jobCancel(n),
		a.jobContinue(n), a.jobRestart(n), a.jobRetry(n), a.jobRelease(n),
	}
	for _, cmd := range commands {
		cmd.Short, cmd.Long, cmd.Example = n.expand(cmd.Short), n.expand(cmd.Long), n.expand(cmd.Example)
	}
	return commands
}

const statusHelp = `An unfinished {job} is queued (ready for a worker), running, waiting (for a time, a signal, a
child or a limit) or backing off (before a retry). In JSON and for --status, all four are running.`

func (a *app) jobGet(n subject) *cobra.Command {
	return &cobra.Command{
		Use:   "get ID",
		Short: "Show the status of a {job}",
		Long: `Prints the current record of a {job}: its input, status and attempts, its recent progress, and
its output once it has finished. Of a large input or result it shows only the size, the hash
and the command that prints it.

` + statusHelp,
		Example: "  holdfast {job} get hello\n  holdfast {job} get hello --output json",
		Args:    n.oneID(),
		RunE: a.calls(func(ctx context.Context, s server, args []string) error {
			r, err := s.GetProcess(ctx, args[0])
			if err != nil {
				return err
			}
			return a.showRecordWith(r, func(t *table) { liveRows(ctx, t, s, &r) })
		}),
	}
}

// Exit codes of await for a process that did not succeed.
const (
	exitFailed    = 5
	exitCancelled = 6
	exitAbandoned = 7
)

func (a *app) jobAwait(n subject) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "await ID",
		Short: "Wait for a {job} to finish",
		Long: `Waits for a {job} to finish and prints its output. The wait survives node failures and leader
changes, and has no time limit unless --timeout is given on the command line.

The exit code reflects the outcome: 0 succeeded, 5 failed, 6 canceled, 7 abandoned. Code 1
means an error: the {job} is unknown, was pruned meanwhile, or did not finish in time.`,
		Example: "  holdfast {job} await hello\n  holdfast {job} await hello --timeout 5m --output json",
		Args:    n.oneID(),
	}
	cmd.RunE = a.waits(func(ctx context.Context, s server, w streams, args []string) error {
		output, err := awaitOutput(ctx, s, w, args[0])
		if interrupted(ctx, err) {
			return fmt.Errorf("%s `%s` has not finished: --timeout expired or the wait was interrupted (%w)", n.name, args[0], err)
		} else if err != nil {
			return err
		}
		if err := a.showOutput(output); err != nil {
			return err
		}
		return exitFor(output.Kind.State())
	})
	return cmd
}

// awaitOutput waits for a process to finish, and returns its output with the whole result.
func awaitOutput(ctx context.Context, s server, w streams, id string) (output registry.ProcessAwaitOutput, err error) {
	end, err := awaitEnd(ctx, w, id)
	if err != nil {
		return output, err
	}
	output = end.Semantics.Terminal.AwaitOutput
	if end.Large != nil {
		output.Value, err = readLarge(ctx, s, registry.ValueLocation{ProcessID: id, Entry: registry.EntryResult}, end.Large)
	}
	return output, err
}

// exitFor returns the error that selects the exit code for the state of a finished process.
func exitFor(state registry.ProcessState) error {
	switch state {
	case registry.StateCompleted:
		return nil
	case registry.StateFailed:
		return commandEnded{exitFailed}
	case registry.StateCancelled:
		return commandEnded{exitCancelled}
	default:
		return commandEnded{exitAbandoned}
	}
}

func (a *app) showOutput(output registry.ProcessAwaitOutput) error {
	return a.emit(output, func(t *table) {
		t.row("type", output.Kind.String())
		if output.Kind == registry.OutputSuccess {
			t.row("value", compact(output.Value))
		}
		t.fact("class", output.Class.String())
		t.fact("code", output.Code)
		t.fact("message", output.Message)
		if output.Raw != nil {
			t.row("raw", compact(output.Raw))
		}
		if evidence := output.Evidence; evidence != nil {
			t.row("writer", evidence.Writer.String())
			if evidence.Owner != nil {
				t.row("owner", evidence.Owner.OwnerID)
			}
		}
	})
}
