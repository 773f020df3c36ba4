package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/config"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Exit codes shared by all commands.
const (
	exitOK    = 0
	exitError = 1
	exitUsage = 2
	exitBusy  = 3
	exitLost  = 4
	// exitRemoved means that the node was removed from its cluster, or that its data directory was
	// rolled back.
	exitRemoved = 5
)

// server is the cluster API that the commands use.
type server interface {
	registry.Registry
	registry.Admin
	registry.Fences
	registry.Queue
	registry.Tokens
	registry.Losses
	registry.Pruning
	registry.Schedules
	registry.Limits
	registry.Lives
	registry.Bulks
	registry.Diagnostics
	registry.Streams
	registry.Values
	registry.Archiving
	Close() error
}

// runningNode is the part of a node that dev and serve use.
type runningNode interface {
	AwaitLeader(ctx context.Context) error
	Addr() string
	HTTPAddr() string
	Close(ctx context.Context) error
}

// app holds the state of one invocation.
type app struct {
	// program is the name by which the binary was invoked. Suggested commands start with it.
	program        string
	stdin          io.Reader
	stdout, stderr io.Writer
	lookupEnv      func(string) (string, bool)
	// interactive reports whether stdin is a terminal on which a user can confirm a prompt.
	interactive func() bool
	// dial opens the client. Tests substitute an in-memory registry.
	dial      func(addrs []string, timeout time.Duration, options ...client.Option) (server, error)
	startNode func(ctx context.Context, config node.Config) (runningNode, error)

	// The global flags.
	addrs     []string
	cluster   string
	tls       certs.Files
	tokenFile string
	timeout   time.Duration
	output    string
	export    string // see [app.selectExport]
	logLevel  string
	logFormat string
	// sources records the origin of flag values that came from the environment or the configuration
	// file.
	sources config.Sources
	// fallsBack is true until the user has been warned that addrs defaults to the dev cluster.
	fallsBack bool

	// begun is set once a command starts running. Any earlier error is a usage error.
	begun bool
	// subject is the noun that hints use for the command that ran.
	subject subject
	// hasArchive is set if a job was not found in a cluster that has an archive.
	hasArchive bool
}

// errBusy selects the exit code for a claim of a busy lease. The result is already printed.
var errBusy = errors.New("the lease is held by another owner")

// silentError wraps an error that has already been reported.
type silentError struct{ err error }

func (e silentError) Error() string { return e.err.Error() }

func (a *app) run(ctx context.Context, args []string) int {
	a.sources = make(config.Sources)
	root := a.rootCommand()
	root.SetArgs(args)
	cmd, err := root.ExecuteContextC(ctx)
	a.subject = subjectOf(cmd)
	wrong := exitUsage
	if cmd.CommandPath() == checkPath {
		wrong = checkNotReached
	}
	var usage *usageError
	var silent silentError
	var ended commandEnded
	switch {
	case err == nil:
		return exitOK
	case errors.Is(err, errBusy):
		return exitBusy
	case errors.Is(err, errNotHeld):
		return exitLost
	case errors.As(err, &ended):
		return ended.code
	case errors.As(err, &silent):
		return exitError
	case errors.As(err, &usage):
		a.report(usage.err, a.wantsJSON(args))
		if usage.passing {
			return exitError
		}
		return wrong
	case errors.Is(err, registry.ErrBusy):
		a.report(err, a.output == outputJSON)
		return exitBusy
	case !a.begun:
		a.report(refuseUsage(cmd, err).err, a.wantsJSON(args))
		return wrong
	default:
		a.report(err, a.output == outputJSON)
		return exitError
	}
}

// wantsJSON reports whether errors should be written as JSON. It inspects the raw arguments because
// --output may still be unset if flag parsing failed.
func (a *app) wantsJSON(args []string) bool {
	output := a.output
	if value, ok := a.lookupEnv("HOLDFAST_OUTPUT"); ok {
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
	return output == outputJSON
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
	root.SetUsageTemplate(usageTemplate)
	root.SetFlagErrorFunc(refuseFlag)
	root.SetIn(a.stdin)
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	a.bindGlobalFlags(root.PersistentFlags())
	addGroup(root, "Getting started", a.demoCommand(), a.devCommand(), a.completionCommand(), a.versionCommand())
	addGroup(root, "Jobs", a.jobCommand(), a.queueCommand(), a.workerCommand(), a.scheduleCommand(), a.limitCommand(), a.bulkCommand())
	addGroup(root, "Registry", a.processCommand(), a.eventCommand(), a.leaseCommand(), a.grantCommand(), a.wakeCommand(),
		a.sessionCommand(), a.changesCommand())
	addGroup(root, "Cluster operations", a.serveCommand(), a.configCommand(), a.clusterCommand(), a.healthCommand(),
		a.retentionCommand(), a.archiveCommand(), a.backupCommand(), a.recoverCommand(), a.valueStoreCommand())
	addGroup(root, "Security", a.certCommand(), a.tokenCommand())
	addGroup(root, "Testing and diagnostics", a.breakCommand(), a.benchCommand(), a.debugCommand(), a.inspectCommand())
	a.bindVersion(root)
	a.addCompletions(root, nil)
	useDecimal(root)
	return root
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
	if err := resolveAliases(cmd.Flags()); err != nil {
		return err
	}
	if err := a.loadSettings(cmd.Flags()); err != nil {
		return err
	}
	a.selectExport(cmd)
	if err := a.checkGlobalFlags(); err != nil {
		return a.blame(err)
	}
	a.fallsBack = !cmd.Flags().Changed("addrs")
	if showsLargeValues(cmd) {
		cmd.SetContext(registry.WithLargeValues(cmd.Context()))
	}
	dial, always := a.dial, a.clientOptions()
	a.dial = func(addrs []string, timeout time.Duration, options ...client.Option) (server, error) {
		return dial(addrs, timeout, append(options, always...)...)
	}
	return a.checkDirectories(cmd)
}

// noun returns a command that only groups subcommands. It needs a RunE, or cobra would print the
// help and exit successfully when the subcommand is missing.
func noun(name, short, long, example string, verbs ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: name, Short: short, Long: long, Example: example,
		Args: func(cmd *cobra.Command, args []string) error {
			var names []string
			for _, verb := range verbs {
				if !verb.Hidden {
					names = append(names, verb.Name())
				}
			}
			choice := strings.Join(names, ", ")
			if len(args) == 0 {
				return wrongUsage("", "%s needs a command: %s", cmd.CommandPath(), choice)
			}
			return wrongUsage("", "unknown command %q for %s; available commands: %s", args[0], cmd.CommandPath(), choice)
		},
		RunE: func(*cobra.Command, []string) error { return nil },
	}
	cmd.AddCommand(verbs...)
	return cmd
}

// calls returns the RunE of a command that calls the cluster within --timeout.
func (a *app) calls(body func(ctx context.Context, s server, args []string) error) func(*cobra.Command, []string) error {
	// Read a.timeout late: the flags are not parsed yet.
	return func(cmd *cobra.Command, args []string) error { return a.callsWithin(a.timeout, body)(cmd, args) }
}

// callsWithin is like [app.calls] with an explicit timeout.
func (a *app) callsWithin(limit time.Duration, body func(ctx context.Context, s server, args []string) error) func(*cobra.Command, []string) error {
	return a.callsWith(limit, body, client.WithoutSessions())
}

// callsWith is like [app.callsWithin] with explicit client options. By default the client uses a
// session, so that it can repeat a write whose response was lost.
func (a *app) callsWith(limit time.Duration, body func(ctx context.Context, s server, args []string) error, options ...client.Option) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		a.begun = true
		if err := readLate(cmd.Flags()); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(registry.WithAuthor(cmd.Context(), author()), limit)
		defer cancel()
		patience := time.AfterFunc(silentFor, func() {
			// Commands with a longer timeout are expected to block.
			if limit == a.timeout && a.output == outputText {
				fmt.Fprintf(a.stderr, "holdfast: no response from %s yet, still trying\n", strings.Join(a.addrs, ", "))
			}
		})
		err := a.withClient(func(s server) error {
			defer patience.Stop()
			err := body(ctx, s, args)
			if registry.CodeOf(err) == registry.CodeNotFound && registry.AsError(err).Fields.ProcessID != "" && a.output == outputText {
				status, _ := s.GetArchive(ctx) // it only improves a hint
				a.hasArchive = status.ID != ""
			}
			return err
		}, options...)
		if _, partial := errors.AsType[partialError](err); registry.CodeOf(err) == registry.CodeNoLeader && !partial {
			return a.countAnswers(cmd.Context(), err)
		}
		return err
	}
}

// author identifies the user who runs the command, for example "ann@laptop".
func author() string {
	name := "unknown"
	if current, err := user.Current(); err == nil {
		name = current.Username
	}
	host, err := os.Hostname()
	if err != nil {
		return name
	}
	return name + "@" + host
}

const (
	// silentFor is how long a command waits for a response before it prints a notice.
	silentFor = 3 * time.Second
	// answerWithin is the timeout for probing whether a node is reachable.
	answerWithin = time.Second
)

// countAnswers rewrites a NoLeader error to say how many nodes are reachable and what they are
// waiting for.
func (a *app) countAnswers(ctx context.Context, err error) error {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	waiting := make(chan string, len(a.addrs))
	for _, addr := range a.addrs {
		go func() {
			s, err := a.dial([]string{addr}, answerWithin, client.WithoutSessions())
			if err != nil {
				waiting <- ""
				return
			}
			defer func() { _ = s.Close() }()
			status, err := s.ClusterStatus(ctx)
			if err == nil && status.Waiting == "" {
				status.Waiting = "the cluster was briefly without a leader"
			}
			waiting <- status.Waiting
		}()
	}
	answers, why := 0, ""
	for range a.addrs {
		if said := <-waiting; said != "" {
			answers, why = answers+1, ": "+said
		}
	}
	refusal := *registry.AsError(err)
	refusal.Message = fmt.Sprintf("%d of %d nodes are reachable, but none is the leader%s", answers, len(a.addrs), why)
	if answers == 0 {
		refusal.Message = fmt.Sprintf("none of %d nodes is reachable: %v", len(a.addrs), err)
	}
	return &refusal
}

func (a *app) withClient(body func(s server) error, options ...client.Option) error {
	// With --output json, callers parse stderr as a single object.
	if a.fallsBack && a.output == outputText {
		a.fallsBack = false
		fmt.Fprintf(a.stderr, "holdfast: HOLDFAST_ADDRS is not set: using the addresses of `holdfast dev` (%s)\n", strings.Join(a.addrs, ","))
	}
	s, err := a.dial(a.addrs, a.timeout, options...)
	if err != nil {
		return fmt.Errorf("open client: %w", err)
	}
	defer func() { _ = s.Close() }()
	return body(s)
}

// one requires exactly one argument, which errors call name.
func one(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) == 0:
			return wrongUsage(name, "%s needs the %s: %s", cmd.CommandPath(), name, cmd.UseLine())
		case len(args) > 1:
			return wrongUsage(name, "%s takes one %s, but got %d arguments", cmd.CommandPath(), name, len(args))
		}
		return nil
	}
}

func atLeastOne(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return wrongUsage(name, "%s needs at least one %s: %s", cmd.CommandPath(), name, cmd.UseLine())
		}
		return nil
	}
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
