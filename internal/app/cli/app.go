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
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/registry"
)

// The exit codes.
const (
	exitOK    = 0
	exitError = 1
	exitUsage = 2
	exitBusy  = 3
	exitLost  = 4
	// exitRemoved is for a node that was removed from its cluster, or whose data folder is
	// an old copy.
	exitRemoved = 5
)

// server is what the commands need of a cluster.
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
	Close() error
}

// runningNode is what dev and serve need of a node.
type runningNode interface {
	AwaitLeader(ctx context.Context) error
	Addr() string
	HTTPAddr() string
	Close(ctx context.Context) error
}

// app is one run of the program.
type app struct {
	// program is how the user called this program. Proposed commands begin with
	// it.
	program        string
	stdin          io.Reader
	stdout, stderr io.Writer
	lookupEnv      func(string) (string, bool)
	// interactive tells whether there is somebody on stdin to answer a question.
	interactive func() bool
	// dial opens the client. Tests replace it by a registry in memory.
	dial      func(addrs []string, timeout time.Duration, options ...client.Option) (server, error)
	startNode func(ctx context.Context, config node.Config) (runningNode, error)

	// The global flags.
	addrs     []string
	cluster   string
	tls       certs.Files
	tokenFile string
	timeout   time.Duration
	output    string
	logLevel  string
	logFormat string
	// sources says where flags got their values from that were not given on the
	// command line. Flags that are not in it have their default.
	sources map[string]source
	// fallsBack is set while the user is still to be told that addrs are those of dev.
	fallsBack bool

	// begun is set when a command starts. Errors before that are wrong usage.
	begun bool
	// subject is the noun that hints use for the command that ran.
	subject subject
}

// errBusy sets the exit code after a claim of a busy lease. The answer is
// already written.
var errBusy = errors.New("the lease is held by another owner")

// silentError is an error that was already reported.
type silentError struct{ err error }

func (e silentError) Error() string { return e.err.Error() }

func (a *app) run(ctx context.Context, args []string) int {
	a.sources = make(map[string]source)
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

// wantsJSON tells whether to write errors as JSON. If the flags could not be
// parsed, --output may not be set yet, so this looks at the arguments.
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
{{.Example}}{{end}}{{if .HasAvailableSubCommands}}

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
		Short: "A replicated registry of durable background processes",
		Long: `Holdfast keeps durable background processes (agent runs, jobs, tool calls), their
event logs and the single-owner leases over them in one replicated state machine,
so that an owner who lost its lease is stopped by the store itself.

Start a cluster to try things on with "holdfast dev"; run one node in production
with "holdfast serve". The other commands talk to a running cluster.

Exit codes: 0 done, 1 an error, 2 wrong usage, 3 the lease is held by another owner,
4 the lease, or the fencing token that was asked about, is not held any more; of
process await: 5 failed, 6 cancelled, 7 abandoned; of cluster check: 1 a warning,
2 critical, 3 not reached; of serve: 5 this node was removed from its cluster, or
has an old copy of its data. A command that lease hold ran to its end gives its own.`,
		Example: `  holdfast dev
  holdfast process register --id hello --disposition rerunnable --input '{"type":"external"}'
  holdfast process get hello --output json
  holdfast cluster status`,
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
	root.AddCommand(a.demoCommand(), a.devCommand(), a.serveCommand(), a.configCommand(), a.certCommand(), a.jobCommand(), a.processCommand(), a.eventCommand(),
		a.queueCommand(), a.limitCommand(), a.bulkCommand(), a.leaseCommand(), a.grantCommand(), a.wakeCommand(), a.sessionCommand(), a.changesCommand(), a.clusterCommand(), a.scheduleCommand(), a.retentionCommand(), a.tokenCommand(), a.backupCommand(), a.debugCommand(), a.inspectCommand(), a.recoverCommand(), a.benchCommand(), a.breakCommand(),
		a.healthCommand(), a.completionCommand(), a.versionCommand())
	a.bindVersion(root)
	a.addCompletions(root, nil)
	return root
}

// prepare runs before every command. It reads flags that were not given from
// the environment and the configuration file, and checks the global ones.
func (a *app) prepare(cmd *cobra.Command, _ []string) error {
	if cmd.Name() == cobra.ShellCompRequestCmd {
		return nil // the flags of the command that is completed are not parsed yet
	}
	if err := resolveAliases(cmd.Flags()); err != nil {
		return err
	}
	if err := a.applyEnv(cmd.Flags()); err != nil {
		return err
	}
	if err := a.applyFile(cmd.Flags()); err != nil {
		return err
	}
	if err := a.checkFolders(cmd.Flags()); err != nil {
		return err
	}
	a.fallsBack = !cmd.Flags().Changed("addrs")
	dial, always := a.dial, a.clientOptions()
	a.dial = func(addrs []string, timeout time.Duration, options ...client.Option) (server, error) {
		return dial(addrs, timeout, append(options, always...)...)
	}
	return a.blame(a.checkGlobalFlags())
}

// noun returns a command that only groups others. It has a RunE because cobra
// would otherwise show the help and succeed if the verb is missing.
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
			return wrongUsage("", "unknown command %q of %s: it has %s", args[0], cmd.CommandPath(), choice)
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

// callsWithin is calls with another limit.
func (a *app) callsWithin(limit time.Duration, body func(ctx context.Context, s server, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		a.begun = true
		if err := readLate(cmd.Flags()); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(registry.WithAuthor(cmd.Context(), author()), limit)
		defer cancel()
		patience := time.AfterFunc(silentFor, func() {
			// A longer limit is for calls that wait on purpose.
			if limit == a.timeout && a.output == outputText {
				fmt.Fprintf(a.stderr, "holdfast: no answer from %s yet, still trying\n", strings.Join(a.addrs, ", "))
			}
		})
		err := a.withClient(func(s server) error {
			defer patience.Stop()
			return body(ctx, s, args)
		}, client.WithoutSessions())
		if registry.CodeOf(err) == registry.CodeNoLeader {
			return a.countAnswers(cmd.Context(), err)
		}
		return err
	}
}

// author is who runs the command, as in "ann@laptop".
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
	// silentFor is how long a command waits before it says so.
	silentFor = 3 * time.Second
	// answerWithin bounds the question which nodes answer at all.
	answerWithin = time.Second
)

// countAnswers says how many nodes answer when no leader does, and what they say.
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
				status.Waiting = "there was no leader for a moment"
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
	refusal.Message = fmt.Sprintf("%d of %d nodes answer, and none of them leads%s", answers, len(a.addrs), why)
	if answers == 0 {
		refusal.Message = fmt.Sprintf("none of %d nodes answers: %v", len(a.addrs), err)
	}
	return &refusal
}

func (a *app) withClient(body func(s server) error, options ...client.Option) error {
	// With --output json, programs read stderr as one object.
	if a.fallsBack && a.output == outputText {
		a.fallsBack = false
		fmt.Fprintf(a.stderr, "holdfast: HOLDFAST_ADDRS is not set: using the addresses of `holdfast dev` (%s)\n", strings.Join(a.addrs, ","))
	}
	s, err := a.dial(a.addrs, a.timeout, options...)
	if err != nil {
		return fmt.Errorf("open the client: %w", err)
	}
	defer func() { _ = s.Close() }()
	return body(s)
}

// one requires exactly one argument. name is for the error.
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

// programName returns how to call this program again.
func programName() string {
	path, err := os.Executable()
	if err != nil || strings.Contains(filepath.ToSlash(path), "/go-build") {
		// `go run` deletes the program afterwards.
		return "go run ./cmd/node"
	}
	return os.Args[0]
}
