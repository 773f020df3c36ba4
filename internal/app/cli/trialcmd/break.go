package trialcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/chaos"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/junit"
)

// breakNoVerdict is the exit code of a run that could not be completed. It lets CI tell that apart
// from a finding.
const breakNoVerdict = 2

// maxJobsFile bounds the files of --jobs and --accept.
const maxJobsFile = 64 << 20

type breakFlags struct {
	chaos.Options
	submit, jobs, check, next, accept, junit string
	env                                      []string
}

func Break(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment) *cobra.Command {
	g := &group{term, conn, env}
	var f breakFlags
	cmd := &cobra.Command{
		Use:   "break {--submit COMMAND | --jobs FILE | --locks} [flags] -- WORKER [ARGUMENT...]",
		Short: "Chaos-test your own worker under injected faults",
		Long: `Starts three nodes and several copies of your worker on this machine, and runs your
jobs: once without faults, then repeatedly while workers and nodes are killed, paused,
partitioned and redeployed. It reports duplicate side effects, jobs that were lost or
never finished, results that changed, and handlers that kept running without their
lease. It does not need root, and contacts no cluster but its own.

The worker can be written in any language. It finds the nodes in $HOLDFAST_ADDRS (gRPC)
or $HOLDFAST_HTTP. $HOLDFAST_EFFECTS is a mock payment service: POST to it with ?job=ID
and an Idempotency-Key header.

With --locks, the worker holds locks instead of running jobs, and the faults aim at the
holders. It reports workers that hang, and locks that are not acquired again.
$HOLDFAST_EFFECTS is then a fenced store: POST to it with ?lock=NAME&fencing_token=N.
It reports writes without a token, and writes long after the lock was lost.

Exit codes: 0 no violation found, 1 a violation found, 2 the run could not be completed
or was interrupted.`,
		Example: `  holdfast break --time 5m --copies 3 --submit ./submit.sh -- ./my-worker
  holdfast break --jobs jobs.jsonl --env DATABASE_URL --next ./my-worker-v2 -- ./my-worker
  holdfast break --jobs jobs.jsonl --faults kill-worker,outage --junit break.xml -- python3 worker.py
  holdfast break --locks --submit ./reset.sh --check ./verify.sh -- ./my-poller`,
		Args: cmdline.AtLeastOne("WORKER"),
	}
	flags := cmd.Flags()
	flags.StringVar(&f.submit, "submit", "", "shell `command` that submits the jobs of one round and exits; with --locks, it runs before the workers start")
	flags.BoolVar(&f.Locks, "locks", false, "test a worker that holds locks instead of running jobs")
	flags.StringVar(&f.check, "check", "", "shell `command` that checks your own invariant after each round, and fails if it is violated")
	flags.StringVar(&f.jobs, "jobs", "", "`file` with the jobs of one round, one per line: {\"kind\": \"mail\", \"input\": {}}")
	flags.DurationVar(&f.Time, "time", 5*time.Minute, "how long to inject faults; the last round then runs to completion")
	flags.IntVar(&f.Copies, "copies", 3, "`number` of worker processes")
	flags.StringVar(&f.next, "next", "", "next version of the worker, for deploys: a binary that takes the same arguments, or a full `command`")
	flags.StringArrayVar(&f.env, "env", nil, "environment variable to pass to workers, --submit and --check, as `NAME` or NAME=value; no others are inherited")
	flags.BoolVar(&f.SameHost, "same-host", false, "let workers detect that another worker has died, as they can on a shared host")
	cmdline.BindList(flags, &f.Faults, "faults", chaos.FaultNames(), "`names` of the faults to inject")
	flags.DurationVar(&f.Outage, "outage", time.Minute, "how long a full cluster outage lasts")
	flags.DurationVar(&f.Patience, "patience", 30*time.Second, "how much longer a job or the recovery of a lock may take than without faults, in addition to its lease TTL")
	flags.StringVar(&f.accept, "accept", "", "`file` of known findings that do not fail the run, one per line: CHECK [JOB, KIND or LOCK]")
	flags.BoolVar(&f.StrictResults, "strict-results", false, "fail the run if a fault changes the result of a job; by default that is only a note")
	flags.StringVar(&f.junit, "junit", "", "write the result to this `file` as JUnit XML")
	flags.StringVar(&f.Dir, "dir", "holdfast-break", "output `directory` for report.html and the logs")
	flags.Uint64Var(&f.Seed, "seed", 0, "seed `number` that reproduces the order of the faults (default random)")
	cmd.RunE = func(cmd *cobra.Command, worker []string) error {
		if err := cmp.Or(f.checkNumbers(), f.findCommands(worker), f.readFiles(), f.readEnv(g.env.Lookup)); err != nil {
			return err
		}
		if !flags.Changed("seed") {
			f.Seed = rand.Uint64N(1_000_000)
		}
		return g.breakWorker(cmd.Context(), &f)
	}
	return cmd
}

func (f *breakFlags) checkNumbers() error {
	for _, d := range []struct {
		flag  string
		value time.Duration
	}{{"--time", f.Time}, {"--outage", f.Outage}, {"--patience", f.Patience}} {
		if d.value < time.Second || d.value > chaos.MaxTime {
			return cmdline.Usagef(d.flag, "%s is %v, but must be between 1s and %v", d.flag, d.value, chaos.MaxTime)
		}
	}
	if f.Copies < 1 || f.Copies > chaos.MaxCopies {
		return cmdline.Usagef("--copies", "--copies is %d, but must be between 1 and %d", f.Copies, chaos.MaxCopies)
	}
	known := chaos.FaultNames()
	if len(f.Faults) == 0 || slices.ContainsFunc(f.Faults, func(name string) bool { return !slices.Contains(known, name) }) {
		return cmdline.Usagef("--faults", "--faults is %q, but must list one or more of: %s", strings.Join(f.Faults, ","), strings.Join(known, ", "))
	}
	if f.next != "" && !slices.Contains(f.Faults, "deploy") {
		return cmdline.Usagef("--next", "--next requires the deploy fault: add it to --faults")
	}
	return nil
}

// findCommands resolves the executables up front, because the user's processes get a different PATH.
func (f *breakFlags) findCommands(worker []string) (err error) {
	if f.Program, err = os.Executable(); err != nil {
		return cmdline.Usagef("", "%v", err)
	}
	if f.Worker, err = findCommand("WORKER", worker); err != nil {
		return err
	}
	if f.submit != "" {
		f.Submit = []string{"/bin/sh", "-c", withPath(f.submit)}
	}
	if f.check != "" {
		f.Check = []string{"/bin/sh", "-c", withPath(f.check)}
	}
	switch _, missing := os.Stat(f.next); {
	case f.next == "":
	case missing == nil || !strings.Contains(f.next, " "):
		f.Next, err = findCommand("--next", append([]string{f.next}, worker[1:]...))
	default:
		// exec replaces the shell with the worker. The shell would exit immediately on SIGTERM.
		f.Next = []string{"/bin/sh", "-c", "exec env " + withPath(f.next)}
	}
	return err
}

// withPath replaces the first word of a command for the shell by its path, such as a virtual
// environment's python3.
func withPath(command string) string {
	first, rest, _ := strings.Cut(strings.TrimSpace(command), " ")
	if path, err := exec.LookPath(first); err == nil {
		return "'" + strings.ReplaceAll(path, "'", `'\''`) + "' " + rest
	}
	return command
}

func findCommand(flag string, words []string) ([]string, error) {
	path, err := exec.LookPath(words[0])
	if err != nil {
		return nil, cmdline.Usagef(flag, "%s: %q cannot be started: %v; prefix a binary in the current directory with ./", flag, words[0], errors.Unwrap(err))
	}
	return append([]string{path}, words[1:]...), nil
}

func (f *breakFlags) readFiles() (err error) {
	if f.Locks && (f.jobs != "" || f.StrictResults) {
		return cmdline.Usagef("--locks", "--locks runs no jobs, so it takes neither --jobs nor --strict-results")
	}
	if !f.Locks && (f.submit == "") == (f.jobs == "") {
		return cmdline.Usagef("--submit", "set either --submit COMMAND or --jobs FILE, but not both; for a worker without jobs, set --locks")
	}
	if _, err := os.Stat(filepath.Dir(f.junit)); err != nil {
		return cmdline.Usagef("--junit", "--junit: %v", err)
	}
	if f.Jobs, err = parseFile("--jobs", f.jobs, chaos.ParseJobs); err != nil {
		return err
	}
	f.Accept, err = parseFile("--accept", f.accept, chaos.ParseAcceptances)
	return err
}

func parseFile[T any](flag, path string, parse func([]byte) ([]T, error)) ([]T, error) {
	if path == "" {
		return nil, nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, cmdline.Usagef(flag, "%s: %v", flag, err)
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, maxJobsFile+1))
	if len(text) > maxJobsFile {
		err = fmt.Errorf("file is larger than %d MiB", maxJobsFile>>20)
	}
	var parsed []T
	if err == nil {
		parsed, err = parse(text)
	}
	if err != nil {
		return nil, cmdline.Usagef(flag, "%s %s: %v", flag, path, err)
	}
	return parsed, nil
}

func (f *breakFlags) readEnv(lookup func(string) (string, bool)) error {
	for _, entry := range f.env {
		entries := []string{entry}
		if !strings.Contains(entry, "=") {
			entries = strings.Split(entry, ",")
		}
		for _, entry := range entries {
			name, value, set := strings.Cut(entry, "=")
			name = strings.TrimSpace(name)
			if !set {
				value, set = lookup(name)
			}
			switch {
			case slices.Contains(chaos.OwnVariables(), name):
				return cmdline.Usagef("--env", "--env %s: the run sets this variable itself, to point workers at its nodes", name)
			case name == "" || !set:
				return cmdline.Usagef("--env", "--env %q: no such variable: export it, or use --env NAME=value", entry)
			}
			f.Env = append(f.Env, name+"="+value)
		}
	}
	return nil
}

func (g *group) breakWorker(ctx context.Context, f *breakFlags) error {
	// The user's processes have groups of their own, so a closed terminal would leave them running.
	ctx, restore := signal.NotifyContext(ctx, syscall.SIGHUP)
	defer restore()
	f.Progress = func(at time.Duration, line string) {
		g.term.Remark(fmt.Sprintf("%6.1f s  %s", at.Seconds(), line))
	}
	f.Progress(0, fmt.Sprintf("seed %d, logs in %s", f.Seed, f.Dir))
	tested := "jobs"
	if f.Locks {
		tested = "locks"
	}
	began := time.Now()
	verdict, err := chaos.Run(ctx, f.Options)
	var cases []junit.Case
	switch {
	case errors.Is(err, context.Canceled) || err != nil && ctx.Err() != nil:
		err = errors.New("the run was interrupted before a round with faults had finished")
	case err == nil:
		g.term.SurviveClosedStdout() // the JUnit file is yet to be written
		cases, err = verdict.Cases(), g.term.Emit(verdict, func(t *ui.Table) {
			t.Line(verdict.Headline())
			for _, line := range verdict.Lines() {
				t.Row(" "+line.Level, line.Subject, line.Text)
			}
			// The report has the details of the later rounds.
			if i := slices.IndexFunc(verdict.Findings, func(f chaos.Finding) bool { return f.Details != "" }); i >= 0 {
				for line := range strings.Lines(verdict.Findings[i].Details) {
					t.Line(strings.TrimRight(line, "\r\n"))
				}
			}
			t.Line(fmt.Sprintf("%s shows %s, workers, nodes and faults on one timeline", verdict.Report, tested))
		})
	}
	if err == nil && !verdict.Failed() && verdict.Faults == 0 {
		err = errors.New("no fault was injected, so nothing was tested: add more jobs, --time or --faults")
		if f.Locks {
			err = errors.New("no fault was injected, so nothing was tested: add more --time, or --faults that apply to locks, as all but bad-answers do")
		}
	}
	// Without this case, CI would show the run as passed, or show the file of an earlier run.
	if err != nil || verdict.Stopped {
		cases = append(cases, junit.Incomplete(cmp.Or(err, errors.New("the run was interrupted"))))
	}
	if f.junit != "" {
		if failure := junit.WriteFile(f.junit, "holdfast break", time.Since(began).Seconds(), cases); failure != nil {
			err = errors.Join(err, failure)
		}
	}
	switch {
	case err != nil:
		g.term.Report(err)
	case verdict.Failed():
		return cmdline.ExitStatus(cmdline.ExitError)
	case !verdict.Stopped:
		return nil
	}
	return cmdline.ExitStatus(breakNoVerdict)
}
