package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/authcmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/backupcmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/clustercmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/eventcmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/grantcmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobcmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/leasecmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/nodecmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/outboxcmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/processcmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/queuecmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/retentioncmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/schedulecmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/trialcmd"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/cli/workercmd"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// app is one invocation. It builds the command tree from the parts that the commands share.
type app struct {
	term      ui.Terminal
	env       cmdline.Environment
	dial      remote.Dialer
	startNode nodecmd.Starter
	conn      *remote.Connector

	// running is the command that has started to run. Any earlier error is a usage error.
	running *cobra.Command
	args    []string
}

// run executes one command line and returns its exit code.
func (a *app) run(ctx context.Context, args []string) int {
	root := a.rootCommand()
	a.args = args
	root.SetArgs(args)
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return cmdline.ExitOK
	}
	if status, ok := errors.AsType[cmdline.ExitStatus](err); ok {
		return int(status)
	}
	usage, wrong := errors.AsType[*cmdline.UsageError](err)
	if !wrong && a.running != nil {
		a.term.Report(err)
		if errors.Is(err, registry.ErrBusy) {
			return cmdline.ExitBusy
		}
		return cmdline.ExitError
	}
	if !wrong {
		usage = cmdline.RefuseUsage(cmd, err)
	}
	a.term.Format = a.requestedFormat(args)
	a.term.Report(usage.Err)
	switch {
	case usage.Transient:
		return cmdline.ExitError
	case cmd.CommandPath() == clustercmd.CheckPath:
		return clustercmd.CheckUnknown
	}
	return cmdline.ExitUsage
}

// requestedFormat returns the format of a usage error. It inspects the raw arguments because
// --output may still be unset if flag parsing failed.
func (a *app) requestedFormat(args []string) string {
	output := a.term.Format
	if value, ok := a.env.Lookup("HOLDFAST_OUTPUT"); ok {
		output = value
	}
	for i, arg := range args {
		if arg == "--" {
			break
		}
		if value, ok := strings.CutPrefix(arg, "--output="); ok {
			output = value
		} else if arg == "--output" && i+1 < len(args) {
			output = args[i+1]
		}
	}
	return output
}

const usageTemplate = `Usage:
  {{if .HasAvailableSubCommands}}{{.CommandPath}} COMMAND [flags]{{else}}{{.UseLine}}{{end}}{{if .HasExample}}

Examples:
{{.Example}}{{end}}{{if .Groups}}{{range $group := .Groups}}

{{.Title}}:{{range $.Commands}}{{if and .IsAvailableCommand (eq .GroupID $group.ID)}}
  {{rpad .Name .NamePadding}} {{.Short}}{{end}}{{end}}{{end}}{{else if .HasAvailableSubCommands}}

Commands:{{range .Commands}}{{if .IsAvailableCommand}}
  {{rpad .Name .NamePadding}} {{.Short}}{{end}}{{end}}{{end}}{{if .HasAvailableLocalFlags}}

Flags:
{{.LocalFlags.FlagUsages | trimTrailingWhitespaces}}{{end}}{{if .HasAvailableInheritedFlags}}

Global flags:
{{.InheritedFlags.FlagUsages | trimTrailingWhitespaces}}{{end}}
`

func (a *app) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "holdfast",
		Short: "A replicated process registry and durable job queue",
		Long: `Holdfast is a Raft-replicated process registry and durable job queue with fenced leases:
one binary, no external database.

Start a local cluster with "holdfast dev", or run a production node with "holdfast serve".
Most other commands are clients of a running cluster.

Exit codes:
  0  success
  1  error
  2  usage error
  3  the lease is held by another owner
  4  the lease was lost, or the fencing token is stale

Command-specific exit codes:
  job await      5 failed, 6 canceled, 7 abandoned (also process await,
                 job submit --wait, job logs -f)
  job check      8 problems found, 9 none found but the check was incomplete
  job outdated   8 a job is listed
  cluster check  1 warning, 2 critical, 3 unreachable
  serve          5 node removed from its cluster, or data directory rolled back
  break          1 a check failed, 2 the run could not be completed
  lease hold     the exit code of the command, if it ran to completion`,
		Example: `  holdfast dev
  holdfast job submit resize '{"file":"a.png"}' --wait
  holdfast worker run resize -- ./resize.sh
  holdfast queue
  holdfast job list --status failed
  holdfast cluster status --output json`,
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}
	a.conn = remote.NewConnector(&a.term, &a.env, a.dial)
	a.term.Hint = a.hint
	term, conn, env, start, version := &a.term, a.conn, &a.env, a.startNode, currentVersion().Version
	root.SetUsageTemplate(usageTemplate)
	root.SetFlagErrorFunc(cmdline.RefuseFlag)
	root.SetIn(a.term.Stdin)
	root.SetOut(a.term.Stdout)
	root.SetErr(a.term.Stderr)
	a.bindGlobalFlags(root.PersistentFlags())
	addGroup(root, "Getting started", trialcmd.Demo(term, conn, env), nodecmd.Dev(term, conn, env, start, version), a.completionCommand(), a.versionCommand())
	addGroup(root, jobsGroup, jobcmd.Job(term, conn), queuecmd.Queue(term, conn), workercmd.Worker(term, conn), schedulecmd.Schedule(term, conn), queuecmd.Limit(term, conn), jobcmd.Bulk(term, conn),
		outboxcmd.Outbox(term, conn, env))
	addGroup(root, "Registry", processcmd.Process(term, conn), eventcmd.Event(term, conn), leasecmd.Lease(term, conn), leasecmd.Lock(term, conn), grantcmd.Grant(term, conn),
		eventcmd.Wake(term, conn), grantcmd.Session(term, conn), eventcmd.Changes(term, conn))
	addGroup(root, "Cluster operations", nodecmd.Serve(term, conn, env, start, version), nodecmd.Config(term, conn, env, start, version), clustercmd.Cluster(term, conn), nodecmd.Health(term, conn, env, start, version),
		retentioncmd.Retention(term, conn, env), retentioncmd.Archive(term, conn, env), backupcmd.Backup(term, conn, env), backupcmd.Recover(term, conn, env, version), backupcmd.ValueStore(term, conn, env))
	addGroup(root, "Security", authcmd.Cert(term, conn), authcmd.Token(term, conn), authcmd.Person(term, conn))
	addGroup(root, "Testing and diagnostics", trialcmd.Break(term, conn, env), trialcmd.Bench(term, conn, env), clustercmd.Debug(term, conn), backupcmd.Inspect(term, conn, env))
	a.bindVersion(root)
	a.addCompletions(root, nil)
	a.trackRunning(root)
	cmdline.UseDecimal(root)
	return root
}

// jobsGroup is the heading of the commands that are about jobs. Their calls leave locks out.
const jobsGroup = "Jobs"

func isAboutJobs(cmd *cobra.Command) bool {
	return cmd.GroupID == jobsGroup || cmd.HasParent() && isAboutJobs(cmd.Parent())
}

// addGroup adds commands to root under a heading of the help.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = title
	}
	root.AddCommand(commands...)
}

// prepare runs before every command. It fills unset flags from the environment and the
// configuration file, then validates the global flags.
func (a *app) prepare(cmd *cobra.Command, _ []string) error {
	if cmd.Name() == cobra.ShellCompRequestCmd {
		return nil // the flags of the command that is completed are not parsed yet
	}
	if err := cmdline.ResolveAliases(cmd.Flags()); err != nil {
		return err
	}
	if err := a.env.Load(cmd.Flags()); err != nil {
		return err
	}
	a.selectExport(cmd)
	if err := a.checkGlobalFlags(); err != nil {
		return a.env.Blame(err)
	}
	// A node's settings come in layers, so a later flag may override that of a unit file or an image.
	if err := cmdline.RejectRepeats(cmd, a.args); err != nil && cmd.Name() != "serve" {
		return err
	}
	a.conn.FallsBack = !cmd.Flags().Changed("addrs")
	if a.term.Format == ui.FormatText { // in JSON, only "get" adds the view to a record
		cmd.SetContext(registry.WithView(cmd.Context()))
	}
	if showsLargeValues(cmd) {
		cmd.SetContext(registry.WithLargeValues(cmd.Context()))
	}
	if isAboutJobs(cmd) {
		cmd.SetContext(registry.WithoutLocks(cmd.Context()))
	}
	return a.checkDirectories(cmd)
}

// programName returns the command that invokes this binary again.
func programName() string {
	path, err := os.Executable()
	if err != nil || strings.Contains(filepath.ToSlash(path), "/go-build") {
		// `go run` deletes the binary when it exits.
		return "go run ./cmd/node"
	}
	if filepath.Separator != '/' {
		return os.Args[0] // not a POSIX shell
	}
	return rules.ShellWord(os.Args[0])
}

// trackRunning makes cmd and its subcommands record that they run, and read the flags that may come
// from a file or stdin.
func (a *app) trackRunning(cmd *cobra.Command) {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.running = cmd
		if err := cmdline.ReadLate(cmd.Flags()); err != nil {
			return err
		}
		a.warnOfPadding(cmd, args)
		return run(cmd, args)
	}
	for _, child := range cmd.Commands() {
		a.trackRunning(child)
	}
}

// warnOfPadding checks the kinds and keys on the command line. Comma-separated lists need no check,
// because their items are trimmed.
func (a *app) warnOfPadding(cmd *cobra.Command, args []string) {
	if cmd.Name() == "submit" {
		return // rejects such names
	}
	if use := strings.Fields(cmd.Use); len(args) > 0 && len(use) > 1 && (use[1] == "KIND" || use[1] == "KEY") {
		a.term.WarnOfPadding(strings.ToLower(use[1]), args[0])
	}
	for _, name := range []string{"kind", "on-failure", "key", "unique", "unique-until-started", "debounce", "serial"} {
		if values, err := cmd.Flags().GetStringArray(name); err == nil {
			a.term.WarnOfPadding("--"+name, values...)
		} else if flag := cmd.Flags().Lookup(name); flag != nil {
			a.term.WarnOfPadding("--"+name, flag.Value.String())
		}
	}
}
