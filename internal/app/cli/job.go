package cli

import (
	"strings"

	"github.com/spf13/cobra"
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
	return noun("job", "Inspect, await, cancel and repair jobs",
		`A job is a process that was submitted through the job API or created by a cron schedule.
These commands are shared with "holdfast process" and do not distinguish jobs from other
processes: lists and filters match both.`,
		`  holdfast job list --stuck
  holdfast job history order-17
  holdfast job continue order-17`,
		a.sharedCommands(jobSubject)...)
}

// sharedCommands returns the subcommands that "job" and "process" have in common.
func (a *app) sharedCommands(n subject) []*cobra.Command {
	commands := []*cobra.Command{
		a.jobGet(n), a.jobList(n), a.jobAwait(n), a.jobHistory(n), a.jobCancel(n),
		a.jobContinue(n), a.jobRestart(n), a.jobRetry(n), a.jobRelease(n),
	}
	for _, cmd := range commands {
		cmd.Short, cmd.Long, cmd.Example = n.expand(cmd.Short), n.expand(cmd.Long), n.expand(cmd.Example)
	}
	return commands
}
