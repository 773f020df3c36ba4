// Package submitcmd has the command job submit.
package submitcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobflags"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

type group struct {
	term *ui.Terminal
	conn *remote.Connector
}

type submitFlags struct {
	// options has the values of the flags that need no further processing.
	options jobs.Options
	policy  jobflags.Policy
	budget  jobflags.Budget
	setKeys func(*registry.ProcessRegistration) error
	file    *string
	wait    bool
	signal  signalFlags
	// argsBeforeFile tells the kind from the further matches of a pattern such as --jobs *.jsonl.
	argsBeforeFile int
}

func Submit(term *ui.Terminal, conn *remote.Connector) *cobra.Command {
	g := &group{term, conn}
	cmd := &cobra.Command{
		Use:   "submit KIND [INPUT]",
		Short: "Submit a job, or many from a file",
		Long: `Enqueues a job for the workers of its kind, and prints its ID. The input is JSON: inline, from a
file with @file, or from stdin with -. The default is null. It may have up to 64 MiB; more than
1 MiB goes to the cluster's value store.

With --id the command is idempotent: repeating it returns the existing job, even a finished one.
If another job holds the --unique or --debounce key, that job's ID is printed.

--signal sends a signal to the unfinished job that holds the --unique key, or submits the job with
that signal. If the job completes before it reads the signal, a successor gets it. --id then
identifies this one signal.

--wait prints the result instead of the ID. The exit code then reflects the outcome: 0 succeeded,
5 failed, 6 canceled, 7 abandoned. A job fails only when it has used up --max-failures. The wait
has no time limit unless --timeout is given on the command line, and ending it does not cancel
the job. To limit the job itself, use --attempt-timeout or --total-timeout.

--budget caps what the steps of the job and of its descendants spend, in units that their code
reports. A step that would exceed it fails with budget_exhausted, or with --wait-for-budget waits
for "job budget --add".

--on-failure names the kind of a job that is created if this one fails, times out or is abandoned.

--jobs submits up to 1,000,000 jobs from a JSON Lines file, or from stdin with -. Each line is an
object such as {"kind":"resize","input":{"file":"a.png"},"id":"a"}, and may also have the job API's
options, such as priority, attempts, backoff, attempt_timeout_ms, timeout_ms, cleanup_timeout_ms,
not_before, once, labels, limit_keys, unique, debounce, serial, caused_by, on_failure, wait_for_budget,
cancel_over_budget, lock_budget and budget, as in "budget":{"tokens":5000}. KIND and the flags are
the defaults. Nothing is submitted unless every line is valid. The output has a line for each job,
in the same order.`,
		Example: `  holdfast job submit resize '{"file":"a.png"}' --wait
  holdfast job submit email @input.json --id welcome-ann --max-failures 3 --label team=mail
  holdfast job submit reindex --after 10m --unique products
  holdfast job submit chat --unique user/7 --signal message --signal-value '"hello"'
  holdfast job submit research '"heat pumps"' --budget tokens=2000000,microdollars=5000000
  holdfast job submit resize --jobs jobs.jsonl --priority 2`,
	}
	var f submitFlags
	f.bind(cmd)
	cmd.Args = f.checkArgs
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		g.term.LockStderr()
		g.term.SurviveClosedStdout()
		specs, err := g.jobsToSubmit(cmd.Context(), &f, args)
		if err != nil {
			return err
		}
		if err := f.signal.read(g.term.Stdin); err != nil {
			return err
		}
		return g.conn.CallsWith(registry.MaxDelayMs*time.Millisecond, func(ctx context.Context, s remote.Server, _ []string) error {
			ctx, cancel := g.conn.WithTypedTimeout(ctx, cmd)
			defer cancel()
			if f.file == nil {
				return g.submitOne(ctx, s, specs[0], &f.signal, f.wait)
			}
			return g.submitMany(ctx, s, sourceName(*f.file), specs, f.wait)
		})(cmd, args)
	}
	return cmd
}

func (f *submitFlags) bind(cmd *cobra.Command) {
	flags := cmd.Flags()
	cmdline.BindOptional(flags, &f.options.ID, "id", "job `id`, which is also the idempotency key (default generated)")
	flags.Var(&cmdline.Field{Kind: cmdline.KindText, Parse: func(path string) error {
		f.file, f.argsBeforeFile = &path, flags.NArg()
		return nil
	}}, "jobs", "JSON Lines `file` with one job per line, or - for stdin")
	flags.BoolVar(&f.wait, "wait", false, "wait for the job to finish, and print its result")
	f.options.NotBefore = new(registry.Moment)
	f.options.Once = flags.Bool("once", false, "at-most-once execution: never start the job a second time")
	cmdline.BindMs(flags, &f.options.NotBefore.AfterMs, "after", 0, registry.MaxDelayMs*time.Millisecond, "delay before the first attempt, for example 5m")
	flags.Var(&cmdline.Field{Kind: cmdline.KindText, Parse: func(text string) error {
		at, err := time.Parse(time.RFC3339, strings.TrimSpace(text))
		if err != nil {
			return fmt.Errorf("%q is not an RFC 3339 time: write 2030-01-31T09:00:00Z or 2030-01-31T09:00:00+01:00, or use --after for a delay", text)
		}
		f.options.NotBefore.AtMs = uint64(max(1, at.UnixMilli()))
		return nil
	}}, "not-before", "earliest `time` of the first attempt, such as 2030-01-31T09:00:00Z")
	cmdline.BindList(flags, &f.options.LimitKeys, "limit-keys", nil, "comma-separated `keys` whose concurrency and rate limits apply")
	cmdline.BindOptional(flags, &f.options.CausedBy, "caused-by", "`id` of a job that must finish before retention deletes this one")
	cmdline.BindOptional(flags, &f.options.OnFailure, "on-failure", "`kind` of the job's failure handler")
	f.policy.Fields = jobs.DefaultPolicy()
	f.policy.BindValues(flags, "set a label")
	cmdline.AddAlias(flags, "attempts", "max-failures")
	f.budget.Bind(flags, "cap what the job and its descendants spend, as `UNIT=N`; may be repeated")
	f.setKeys = jobflags.BindKeys(cmd, cmdline.JobSubject)
	cmd.MarkFlagsMutuallyExclusive("after", "not-before")
	cmd.MarkFlagsMutuallyExclusive("id", "jobs")
	f.signal.bind(cmd)
}

func (f *submitFlags) checkArgs(cmd *cobra.Command, args []string) error {
	switch {
	case len(args) == 0 && f.file == nil:
		return cmdline.Usagef("kind", "%s needs the kind, or --jobs FILE: %s", cmd.CommandPath(), cmd.UseLine())
	case f.file != nil && slices.ContainsFunc(args[f.argsBeforeFile:], isFile):
		return cmdline.Usagef("--jobs", "--jobs takes one file, but got several: join them, as in `cat *.jsonl | holdfast job submit --jobs -`, and put a default kind before --jobs")
	case len(args) > 1 && f.file != nil:
		return cmdline.Usagef("input", "with --jobs, each line has its own input: pass at most the default kind")
	case len(args) > 2:
		return cmdline.Usagef("input", "%s takes a kind and one input, but got %d arguments: put the JSON in single quotes", cmd.CommandPath(), len(args))
	case len(args) > 0 && cmdline.LooksLikeValue(args[0]):
		return cmdline.Usagef("kind", "%q is not a kind: write %s, or --jobs FILE for many jobs", ui.Shorten(args[0], ui.MaxNameBytes), cmd.UseLine())
	}
	return nil
}

// jobsToSubmit returns the validated jobs that the command line describes.
func (g *group) jobsToSubmit(ctx context.Context, f *submitFlags, args []string) ([]*jobSpec, error) {
	var keys registry.ProcessRegistration
	if err := f.setKeys(&keys); err != nil {
		return nil, err
	}
	spec := jobSpec{input: registry.JSON("null"), policy: new(f.policy.Edit(f.policy.Fields)), Options: f.options}
	spec.Unique, spec.Debounce, spec.Serial = keys.Unique, keys.Debounce, keys.Serial
	if budget := f.budget.Edit(nil); budget != nil {
		spec.Budget, spec.WaitForBudget = budget.Amounts, &budget.Wait
		spec.CancelOverBudget, spec.LockBudget = &budget.Cancel, &budget.Locked
	}
	if backoff := &spec.policy.Backoff; !f.policy.Flags.Changed("backoff-longest") {
		// The default must not cap a delay that was asked for.
		backoff.LongestMs = max(backoff.LongestMs, backoff.FirstMs)
	}
	if len(args) > 0 {
		spec.kind = args[0]
	}
	if len(args) > 1 {
		var err error
		if spec.input, err = cmdline.ReadValue(g.term.Stdin, registry.MaxValueBytes, "input", args[1]); err != nil {
			return nil, err
		}
	}
	// With --jobs, a copy is checked so that an invalid flag is not blamed on the first line.
	checked := spec
	if len(args) == 0 {
		checked.kind = "default"
	}
	if f.file != nil {
		checked.WaitForBudget, checked.CancelOverBudget, checked.LockBudget = nil, nil, nil // the lines may have the amounts
	}
	if err := checked.prepare(); err != nil {
		return nil, &cmdline.UsageError{Err: registry.AsError(err)}
	}
	if f.file == nil {
		return []*jobSpec{&checked}, nil
	}
	return g.readJobs(ctx, *f.file, &spec)
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

// submitted is the output of job submit for one job. Its fields are those of a job in the job API.
type submitted struct {
	// Line is the number of the job's line in --jobs.
	Line      int           `json:"line,omitempty"`
	ID        string        `json:"id"`
	Kind      string        `json:"kind"`
	State     string        `json:"state"`
	Duplicate bool          `json:"duplicate"`
	Result    registry.JSON `json:"result,omitempty"`
	Error     *jobError     `json:"error,omitempty"`
}

type jobError struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

func newSubmitted(spec *jobSpec, job *jobs.Submitted) submitted {
	return submitted{Line: spec.line, ID: job.ID, Kind: job.Identity.Kind, State: job.Status.State.String(), Duplicate: job.Duplicate}
}

// await waits for the job and fills in its outcome. failure is nil if it has succeeded.
func (j *submitted) await(ctx context.Context, s remote.Server) (failure *work.Failure, err error) {
	result, err := work.Await[registry.JSON](ctx, s, j.ID)
	switch {
	case errors.As(err, &failure):
		j.State, j.Error = failure.State.String(), &jobError{failure.Code, failure.Message}
		return failure, nil
	case err != nil && ctx.Err() != nil:
		return nil, fmt.Errorf("job `%s` was submitted but has not finished: --timeout expired or the wait was interrupted (%w)", j.ID, ctx.Err())
	case err != nil:
		return nil, remote.PartialError{Err: fmt.Errorf("job `%s` was submitted, but the wait for it failed: %w", j.ID, err)}
	}
	j.State, j.Result = registry.StateCompleted.String(), registry.JSON(ui.Compact(result))
	return nil, nil
}

// notPrinted adds to an output error, if any, that the job exists, so that it is not submitted again.
func (j *submitted) notPrinted(err error) error {
	if err == nil {
		return nil
	}
	return remote.PartialError{Err: fmt.Errorf("job `%s` was submitted, but cannot be printed: %w", j.ID, err)}
}

func (g *group) submitOne(ctx context.Context, s remote.Server, spec *jobSpec, signal *signalFlags, wait bool) error {
	registration, err := spec.registration()
	if err != nil {
		return err
	}
	answered := g.term.Every(remote.SilentFor, func() { g.term.Notice("no response from %s yet, still trying", strings.Join(g.conn.Addrs, ", ")) })
	job, err := signal.submit(ctx, s, registration)
	answered()
	if err != nil && !registry.IsDefinite(err) {
		return fmt.Errorf("job `%s` may have been submitted; to retry safely, pass that as --id: %w", *spec.ID, err)
	} else if err != nil {
		return err
	}
	if job.Duplicate && signal.name == nil {
		g.term.Notice("no job was created: the submission was merged into %s, which has the same key", job.ID)
	} else if job.Status.State.Terminal() {
		g.term.Notice("job %s already exists and is %s; it does not run again", job.ID, job.Status.State)
	}
	out := newSubmitted(spec, &job)
	if !wait {
		return out.notPrinted(g.term.EmitLine(out, ui.Message(out.ID)))
	}

	var last string
	finished := g.term.Every(remote.SilentFor, func() {
		// Only changes are reported, because the wait may take days.
		if status := waitStatus(ctx, s, &out); status != last && ctx.Err() == nil {
			last = status
			g.term.Notice("waiting for job %s%s", job.ID, status)
		}
	})
	failure, err := out.await(ctx, s)
	finished()
	if err != nil {
		return err
	}
	if signal.name != nil {
		if record, err := s.GetProcess(ctx, job.ID); err == nil && record.Runs.Successor != "" {
			g.term.Notice("job %s has passed its unread signals, perhaps this one too, to %s", job.ID, record.Runs.Successor)
		}
	}
	err = g.term.EmitLine(out, func(t *ui.Table) {
		if failure == nil {
			t.Line(string(out.Result))
		}
	})
	if err != nil || failure == nil {
		return out.notPrinted(err)
	}
	g.term.Notice("%v", failure)
	return cmdline.ExitFor(failure.State)
}

// waitStatus explains why a job has not finished, as the end of a sentence.
func waitStatus(ctx context.Context, s remote.Server, job *submitted) string {
	ctx, cancel := context.WithTimeout(ctx, remote.AnswerWithin)
	defer cancel()
	record, err := s.GetProcess(ctx, job.ID)
	switch {
	case err != nil:
		return ": the cluster is not responding"
	case slices.ContainsFunc(record.Budgets, func(b registry.BudgetStatus) bool { return b.Exhausted }):
		return `: its budget is exhausted, until "job budget --add" raises it`
	case record.Runs.LastFailure != nil:
		failures := max(1, record.Runs.Failures, rules.FailuresInARow(&record.Runs, 0)) // some use no attempt
		return fmt.Sprintf(": %s so far, most recently: %s", ui.Count(int(failures), "failed attempt"),
			ui.Shorten(cmp.Or(record.Runs.LastFailure.Message, record.Runs.LastFailure.Code), registry.MaxPastLeaseMessageBytes))
	case slices.ContainsFunc(jobtext.UnservedKinds(ctx, s), func(c registry.WorkCount) bool { return c.Kind == job.Kind }):
		return ": " + jobtext.NoWorkerText
	case record.FirstStarted == nil:
		return ": no worker has started it yet"
	}
	return ": it has started"
}

// submitChunk is how many jobs are submitted before their IDs are printed.
const submitChunk = 1000

// submitMany submits the jobs of a file, and stops at the first error. With wait, the exit code is
// that of the first job that did not succeed.
func (g *group) submitMany(ctx context.Context, s remote.Server, source string, specs []*jobSpec, wait bool) error {
	all, err := g.submitChunks(ctx, s, source, specs, !wait)
	if err != nil {
		if wait {
			_ = g.showIDs(all) // the first error matters more
		}
		return err
	}
	merged := 0
	for i := range all {
		if all[i].Duplicate {
			merged++
		}
	}
	if merged > 0 {
		g.term.Notice("submitted %s; %d merged into a job with the same key", ui.Count(len(all), "job"), merged)
	} else {
		g.term.Notice("submitted %s", ui.Count(len(all), "job"))
	}
	if !wait {
		return nil
	}

	var done atomic.Int64
	defer g.term.Every(remote.SilentFor, g.term.Progress("waiting: the first %d of %d jobs have finished", &done, len(all)))()
	var exit error
	for _, job := range all {
		failure, err := job.await(ctx, s)
		if err != nil {
			return err
		}
		outcome := string(job.Result)
		if failure != nil {
			outcome, exit = ui.OneLine(strings.Trim(failure.Code+": "+failure.Message, ": ")), cmp.Or(exit, cmdline.ExitFor(failure.State))
		}
		if err := g.term.EmitLine(job, func(t *ui.Table) { t.Line(ui.OneLine(job.ID) + "  " + job.State + "  " + outcome) }); err != nil {
			return remote.PartialError{Err: fmt.Errorf("all jobs were submitted, but their outcomes cannot be printed: %w", err)}
		}
		done.Add(1)
	}
	return exit
}

// submitChunks returns the jobs that were submitted, also after an error. With show it prints them
// as it proceeds.
func (g *group) submitChunks(ctx context.Context, s remote.Server, source string, specs []*jobSpec, show bool) ([]submitted, error) {
	var done atomic.Int64
	defer g.term.Every(remote.SilentFor, g.term.Progress("submitted %d of %d jobs", &done, len(specs)))()
	// An interrupt takes effect between chunks, so that it leaves no outcome unknown.
	calls, cancel := context.WithoutCancel(ctx), func() {}
	if deadline, ok := ctx.Deadline(); ok {
		calls, cancel = context.WithDeadline(calls, deadline)
	}
	defer cancel()
	all := make([]submitted, 0, len(specs))
	for chunk := range slices.Chunk(specs, submitChunk) {
		if ctx.Err() != nil {
			return all, partlySubmitted(source, specs, all, errors.New("--timeout expired or the command was interrupted"))
		}
		build := func(i int) (registry.ProcessRegistration, error) { return chunk[i].registration() }
		results, err := jobs.SubmitAll(calls, s, len(chunk), jobs.ClientConcurrency, build)
		first := len(all)
		for i := range results {
			if results[i].ID != "" {
				all = append(all, newSubmitted(chunk[i], &results[i]))
			}
		}
		if show {
			err = cmp.Or(err, g.showIDs(all[first:]))
		}
		if err != nil {
			return all, partlySubmitted(source, specs, all, err)
		}
		done.Store(int64(len(all)))
	}
	return all, nil
}

func (g *group) showIDs(all []submitted) error {
	for _, job := range all {
		if err := g.term.EmitLine(job, ui.Message(job.ID)); err != nil {
			return fmt.Errorf("cannot print the IDs: %w", err)
		}
	}
	return nil
}

// partlySubmitted explains why a file was not submitted to its end, and names the lines that are left.
func partlySubmitted(source string, specs []*jobSpec, done []submitted, err error) error {
	const notSubmitted = "not submitted"
	left := notSubmitted
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		// Hundreds of calls may have failed for one reason.
		errs := joined.Unwrap()
		err = errs[0]
		if slices.ContainsFunc(errs, func(err error) bool { return !registry.IsDefinite(err) }) {
			left = "not confirmed, so possibly submitted"
		}
	}
	id, count := registry.AsError(err).Fields.ProcessID, len(done)
	var ranges [][2]int
	inRange := false
	for _, spec := range specs {
		if len(done) > 0 && done[0].Line == spec.line {
			done, inRange = done[1:], false
			continue
		}
		if *spec.ID == id {
			source, id = fmt.Sprintf("%s:%d", source, spec.line), ""
		}
		if !inRange {
			ranges, inRange = append(ranges, [2]int{spec.line}), true
		}
		ranges[len(ranges)-1][1] = spec.line
	}
	lines := make([]string, len(ranges))
	for i, r := range ranges {
		lines[i] = fmt.Sprint(r[0])
		if r[1] != r[0] {
			lines[i] += fmt.Sprint("-", r[1])
		}
	}
	err = fmt.Errorf("%s: %w (submitted %d of %d jobs; lines %s: %s)", source, err, count, len(specs), left, cmp.Or(strings.Join(lines, ", "), "none"))
	if count == 0 && left == notSubmitted {
		return err
	}
	return remote.PartialError{Err: err}
}
