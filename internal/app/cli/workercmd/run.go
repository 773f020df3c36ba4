package workercmd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/supervisor"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	defaultGrace = 5 * time.Second
	// maxGrace is below the ten seconds for which a draining worker waits for a canceled handler.
	maxGrace = 9 * time.Second
)

type workerFlags struct {
	id           *string
	concurrency  int
	ttlMs        uint64
	drain, grace time.Duration
}

func (g *group) workerRun() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run KIND [flags] -- COMMAND [ARGUMENT...]",
		Short: "Run a command for each job of a kind",
		Long: `Claims jobs of one kind and runs the command for each, until it is interrupted. The command gets
the job's input as one line of JSON on stdin, and HOLDFAST_JOB_ID, HOLDFAST_JOB_KIND,
HOLDFAST_ATTEMPT and HOLDFAST_FENCING_TOKEN in its environment. Its stderr is passed through.

The exit code of the command decides the outcome:
  0      the job completes, and stdout is its result
  65     the job fails permanently
  other  the attempt fails, and is retried according to the job's policy
The message of a failure has the exit code and the end of stderr.

Output that is JSON is the result as it is. Other text becomes a string, without its final line
break, and no output becomes null. A result of more than 1 MiB needs a value store. Without one,
or with more than 64 MiB or binary data, the job fails permanently.

The command runs in its own process group. The group gets SIGTERM, and SIGKILL after --grace, when
the job is canceled, its attempt times out or its lease is lost. The kill comes earlier if another
worker could otherwise get the job. Background processes are killed two seconds after the command
has exited, which fails the job permanently. If the worker is killed or stays suspended, the command
is killed before its lease expires, as described in "holdfast lease hold --help".

On SIGTERM or Ctrl-C the worker claims no more jobs and waits up to --drain-timeout for its
commands. It then stops them and releases their jobs, which does not count as a failed attempt.
A second signal ends the worker at once. If SIGHUP or SIGINT is ignored at the start, as under nohup,
the worker and its commands keep ignoring it.`,
		Example: `  holdfast worker run resize --concurrency 4 -- ./resize.sh
  holdfast worker run shout -- tr a-z A-Z
  holdfast worker run report --ttl 1m --drain-timeout 5m -- python3 report.py`,
		Args: cmdline.OneAndCommand("kind", false),
	}
	f := workerFlags{ttlMs: uint64(work.DefaultLeaseTTL.Milliseconds())}
	flags := cmd.Flags()
	flags.IntVar(&f.concurrency, "concurrency", work.DefaultConcurrency, "maximum `number` of commands that run at once")
	cmdline.BindMs(flags, &f.ttlMs, "ttl", 10*time.Millisecond, registry.MaxLeaseTTLMs*time.Millisecond, "lease TTL: how long the jobs of a failed host wait for another worker")
	flags.DurationVar(&f.drain, "drain-timeout", work.DefaultDrainTimeout, "how long running commands have to finish in a graceful shutdown")
	flags.DurationVar(&f.grace, "grace", defaultGrace, "grace period between SIGTERM and SIGKILL, at most "+maxGrace.String())
	cmdline.BindOptional(flags, &f.id, "worker-id", "`id` under which the worker is listed and owns its leases (default HOST:PID)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := f.check(); err != nil {
			return err
		}
		if err := checkExecutable(args[1]); err != nil {
			return err
		}
		return g.runWorker(cmd.Context(), &f, args[0], args[1:])
	}
	return cmd
}

func (f *workerFlags) ttl() time.Duration { return time.Duration(f.ttlMs) * time.Millisecond }

func (f *workerFlags) check() error {
	switch {
	case f.concurrency < 1:
		return cmdline.Usagef("--concurrency", "--concurrency must be at least 1")
	case f.drain < 0:
		return cmdline.Usagef("--drain-timeout", "--drain-timeout must not be negative")
	case f.grace < 0 || f.grace > maxGrace:
		return cmdline.Usagef("--grace", "--grace must be between 0s and %v; to give commands longer in a shutdown, raise --drain-timeout", maxGrace)
	case f.id != nil:
		if err := rules.ValidateID("--worker-id", *f.id); err != nil {
			return cmdline.BadFlag("--worker-id", err)
		}
	}
	return nil
}

// checkExecutable rejects a command that cannot be started. Each job that the worker claimed would
// otherwise lose an attempt.
func checkExecutable(name string) error {
	path, err := exec.LookPath(name)
	if err != nil {
		hint := ""
		if info, missing := os.Stat(name); missing != nil && strings.ContainsAny(name, " |;") {
			hint = "; pass each argument separately, or use sh -c 'COMMAND'"
		} else if missing == nil && !info.IsDir() && errors.Is(err, fs.ErrPermission) {
			hint = "; make it executable: chmod +x " + rules.ShellOperand(name)
		} else if missing == nil && !info.IsDir() {
			hint = "; for the file in this directory, write " + rules.ShellWord("./"+name)
		}
		return cmdline.Usagef("command", "cannot run %q: %v%s", name, errors.Unwrap(err), hint)
	}
	if runtime.GOOS == "windows" {
		return nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil // a binary need not be readable
	}
	defer file.Close()
	head, _ := io.ReadAll(io.LimitReader(file, 256))
	line, _, _ := strings.Cut(string(head), "\n")
	interpreter, script := strings.CutPrefix(line, "#!")
	switch words := strings.Fields(interpreter); {
	case !script && bytes.IndexByte(head, 0) >= 0:
	case strings.HasPrefix(line, "\ufeff"):
		return cmdline.Usagef("command", "cannot run %q: it starts with a byte order mark; save it without one", name)
	case !script || len(words) == 0:
		return cmdline.Usagef("command", "cannot run %q: its first line must name an interpreter, such as #!/bin/sh", name)
	case strings.HasSuffix(line, "\r"):
		return cmdline.Usagef("command", "cannot run %q: it has Windows line endings; save it with LF", name)
	default:
		if _, err := os.Stat(words[0]); err != nil {
			return cmdline.Usagef("command", "cannot run %q: its interpreter %s does not exist", name, words[0])
		}
		if len(words) == 2 && words[0] == "/usr/bin/env" && !strings.HasPrefix(words[1], "-") {
			if _, err := exec.LookPath(words[1]); errors.Is(err, exec.ErrNotFound) {
				return cmdline.Usagef("command", "cannot run %q: its interpreter %s is not in $PATH", name, words[1])
			}
		}
	}
	return nil
}

// runWorker processes jobs until ctx is canceled and the worker has drained.
func (g *group) runWorker(ctx context.Context, f *workerFlags, kind string, command []string) error {
	supervisor.RestoreIgnoredSignals()
	g.term.LockStderr()
	logger := g.term.Log(slog.LevelInfo).Logger()
	options := []work.WorkerOption{
		work.WithConcurrency(f.concurrency), work.WithMaxHung(0), work.WithLeaseTTL(f.ttl()), work.WithDrainTimeout(f.drain),
		// Starting a process takes longer than a claim, so prefetching would gain little.
		work.WithoutPrefetch(), work.WithLogger(logger), work.WithObserver(func(s work.Settled) {
			switch s.Outcome {
			case work.OutcomeRetried, work.OutcomeFailed, work.OutcomeLost: // the worker logs these
			default:
				logger.Info("job "+string(s.Outcome), "job", s.JobID, "attempt", s.Attempt, "took", s.Took.Round(time.Millisecond))
			}
		}),
	}
	if f.id != nil {
		options = append(options, work.WithWorkerID(*f.id))
	}
	return g.conn.WithClient(func(s remote.Server) error {
		w := work.NewWorker(s, options...)
		work.Handle(w, kind, func(ctx context.Context, run *work.Run, input registry.JSON) (registry.JSON, error) {
			return g.runAttempt(ctx, run, input, command, f)
		})
		logger.Info("worker started", "kind", kind, "concurrency", f.concurrency)
		defer context.AfterFunc(ctx, func() {
			logger.Info("draining; a second signal ends the worker at once", "timeout", f.drain)
		})()
		return w.Run(jobs.WithoutCalls(ctx))
	})
}
