package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/jepsen/met"
	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
	"github.com/holdfast-registry/holdfast/jepsen/run"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
)

// errViolated ends the program with the exit code of a broken promise. What was
// found has been written by then.
var errViolated = errors.New("a promise did not hold")

// choices lists what a run can be made of, for help texts.
func choices() string {
	var b strings.Builder
	b.WriteString("Workloads:\n")
	for _, w := range workload.All() {
		fmt.Fprintf(&b, "  %-12s %s\n", w.Name, w.Help)
	}
	b.WriteString("\nNemeses:\n")
	for _, n := range nemesis.All() {
		fmt.Fprintf(&b, "  %-14s %s\n", n.Name, n.Help)
	}
	b.WriteString("\nSituations, which each run counts:\n")
	for _, s := range met.All() {
		fmt.Fprintf(&b, "  %-15s %s (%s)\n", s.Name, s.Counted, s.Flags)
	}
	return b.String()
}

// runFlags are the flags of a run.
type runFlags struct {
	run.Options
	keep    bool
	verdict verdictFlags
}

func (f *runFlags) bind(cmd *cobra.Command, length time.Duration) {
	flags := cmd.Flags()
	flags.IntVar(&f.Nodes, "nodes", 3, "`number` of nodes")
	flags.IntVar(&f.Clients, "clients", 8, "`number` of clients")
	flags.DurationVar(&f.Time, "time", length, "for how long clients work and nemeses strike")
	flags.StringVar(&f.Workload, "workload", "mixed", "`name` of what the clients do")
	flags.StringVar(&f.Nemeses, "nemesis", nemesis.Default, "`names` of the nemeses, with commas between them, or none")
	flags.Uint64Var(&f.Seed, "seed", 0, "`number` that decides faults and calls (default random, and printed)")
	flags.StringVar(&f.Net, "net", run.NetProxy, "`network` between nodes and clients: proxy, or netns (root on Linux; cuts only)")
	flags.BoolVar(&f.TLS, "tls", false, "give nodes certificates, and clients tokens")
	flags.StringVar(&f.Dir, "dir", "", "empty or new `folder` for all that a run leaves behind (default a temporary one)")
	flags.BoolVar(&f.keep, "keep", false, "keep the folder of a run without violations, and the nodes' data")
}

func runCommand() *cobra.Command {
	var f runFlags
	var repeat repeatFlags
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Let clients work on a cluster while nemeses harm it, and judge what they saw",
		Long: `Starts real node processes behind a network that can be cut, lets clients work
and nemeses strike for a while, makes everything well, reads everything back and
judges the whole. The last lines say which situations the run met, and which it did
not meet and so did not test. The exit code is 0 when every promise held, 1 when one
did not, and 2 when the run could not be made or judged, or missed a situation that
--require names. The folder with the history, the faults, the verdicts, the nodes'
logs and report.html is kept when it was named by --dir, with --keep, and when the
exit code is not 0.

` + choices(),
		Example: "  go run ./jepsen run --time 30s --workload mixed --nemesis kill,pause,partition --seed 7\n" +
			"  go run ./jepsen run --nodes 5 --time 5m --nemesis slow,partition,membership --dir /tmp/run\n" +
			"  go run ./jepsen run --faults /tmp/run/faults.jsonl            # the same faults again\n" +
			"  go run ./jepsen run --faults /tmp/run/faults.jsonl --only 3   # the third alone\n" +
			"  go run ./jepsen run --workload heavy --require full-log,large-snapshot --junit verdicts.xml",
		Args: cobra.NoArgs,
	}
	f.bind(cmd, 30*time.Second)
	f.verdict.bind(cmd)
	repeat.bind(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.verdict.tell(cmd.OutOrStdout(), func() (result *run.Result, err error) {
			if err := repeat.apply(cmd, &f.Options); err != nil {
				return nil, err
			}
			err = f.with(cmd, func(ctx context.Context) (err error) {
				result, err = f.make(ctx)
				return err
			})
			return result, err
		})
	}
	return cmd
}

// with does something with a binary, in a folder of this program alone: another
// one that builds at the same time must not change it under running nodes.
func (f *runFlags) with(cmd *cobra.Command, do func(context.Context) error) (err error) {
	if !cmd.Flags().Changed("seed") {
		f.Seed = rand.Uint64N(1_000_000)
	}
	f.Progress = cmd.OutOrStdout()
	if err := f.Options.Check(); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "holdfast-jepsen-binary-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if f.Binary, err = gobuild.Holdfast(cmd.Context(), dir, f.BuildFlags()...); err != nil {
		return err
	}
	if f.Upgrades() {
		if err := f.buildVersions(cmd.Context(), dir); err != nil {
			return err
		}
	}
	return do(cmd.Context())
}

// buildVersions builds what nodes are upgraded through: a release, if the git history has it,
// this version, and a next one.
func (f *runFlags) buildVersions(ctx context.Context, dir string) error {
	from := f.Release()
	if name := f.Mended(); name != "" {
		fmt.Fprintf(f.Progress, "no upgrade from release %s, which fails under the nemesis %s\n", from.Version, name)
	} else {
		released, err := gobuild.Release(ctx, from, dir, f.BuildFlags()...)
		switch {
		case errors.Is(err, release.ErrNoHistory):
			fmt.Fprintf(f.Progress, "no upgrade from release %s: %v\n", from.Version, err)
		case err != nil:
			return err
		default:
			fmt.Fprintf(f.Progress, "upgrades begin with release %s (%s, format %d)\n", from.Version, from.Name(), from.Format)
			f.Programs = append(f.Programs, nemesis.Program{Name: nemesis.Released, Binary: released, Format: from.Format})
		}
	}
	overlay, err := variant.Overlay(filepath.Join(dir, "next"), variant.Next())
	if err != nil {
		return err
	}
	next, err := gobuild.Holdfast(ctx, dir, append(f.BuildFlags(), overlay)...)
	if err != nil {
		return err
	}
	f.Programs = append(f.Programs,
		nemesis.Program{Name: "current", Binary: f.Binary, Format: fsm.NewestFormat},
		nemesis.Program{Name: "next", Binary: next, Format: fsm.NewestFormat + 1})
	f.Binary = f.Programs[0].Binary
	return nil
}

// make makes a run in its folder, and removes the folder if nobody wants it.
func (f *runFlags) make(ctx context.Context) (result *run.Result, err error) {
	options, named := f.Options, f.Dir != ""
	if options.Dir, err = folder(f.Dir); err != nil {
		return nil, err
	}
	fmt.Fprintf(f.Progress, "seed %d, %d nodes, %d clients, workload %s, nemeses %s, network %s, folder %s\n",
		options.Seed, options.Nodes, options.Clients, options.Workload, options.Nemeses, options.Net, options.Dir)
	options.Binary, options.Programs = f.Binary, f.Programs
	if result, err = run.Run(ctx, options); err != nil {
		return nil, fmt.Errorf("%w\n(the folder is %s)", err, options.Dir)
	}
	for _, text := range result.Config.Skipped {
		fmt.Fprintln(f.Progress, text)
	}
	switch sound := f.verdict.sound(result); {
	case sound && !named && !f.keep:
		err = os.RemoveAll(options.Dir)
	case sound && !f.keep:
		err = run.Clean(options.Dir)
	}
	return result, err
}

// folder makes the folder of a run, or makes sure that it is empty.
func folder(dir string) (string, error) {
	if dir == "" {
		return os.MkdirTemp("", "holdfast-jepsen-")
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return "", err
	}
	entries, err := os.ReadDir(dir)
	if err == nil && len(entries) > 0 {
		err = fmt.Errorf("--dir %s is not empty", dir)
	}
	if err != nil {
		return "", err
	}
	return filepath.Abs(dir)
}

func checkCommand() *cobra.Command {
	var verdict verdictFlags
	cmd := &cobra.Command{
		Use:   "check DIR",
		Short: "Judge the history of an earlier run again",
		Long: `Reads the history that a run has left in its folder, judges it again, and writes
verdicts and report anew. The exit codes are those of run.`,
		Example: "  go run ./jepsen check /tmp/run\n  go run ./jepsen check /tmp/run --require leader-fell --junit verdicts.xml",
		Args:    cobra.ExactArgs(1),
	}
	verdict.bind(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return verdict.tell(cmd.OutOrStdout(), func() (*run.Result, error) {
			result, err := run.JudgeAgain(args[0])
			if err == nil {
				result.Config.Dir = args[0]
			}
			return result, err
		})
	}
	return cmd
}

func soakCommand() *cobra.Command {
	var f runFlags
	var each time.Duration
	cmd := &cobra.Command{
		Use:   "soak",
		Short: "Make one run after the other for a long time",
		Long: `Makes runs, each with the next seed, until the time is over or a promise does not
hold. Each has a cluster of its own, so that memory, disk and the time of judging
stay bounded. Folders of runs that were sound are removed. The exit codes are those
of run.

` + choices(),
		Example: "  go run ./jepsen soak --time 8h\n" +
			"  go run ./jepsen soak --time 1h --nemesis snapshot,fsync-fail,fsync-hang,powerloss",
		Args: cobra.NoArgs,
	}
	f.bind(cmd, 8*time.Hour)
	cmd.Flags().DurationVar(&each, "each", 2*time.Minute, "for how long each run lasts")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.with(cmd, func(ctx context.Context) error { return f.soak(ctx, each) })
	}
	return cmd
}

// soak makes runs of one length until the whole time is over.
func (f *runFlags) soak(ctx context.Context, each time.Duration) error {
	whole, began, parent := f.Time, time.Now(), f.Dir
	f.Time = min(each, whole)
	runs, ops, faults := 0, 0, 0
	for time.Since(began) < whole && ctx.Err() == nil {
		if parent != "" {
			f.Dir = filepath.Join(parent, fmt.Sprint("seed-", f.Seed))
		}
		result, err := f.make(ctx)
		if err != nil {
			return err
		}
		runs, ops, faults = runs+1, ops+result.Ops, faults+result.Faults
		if err := f.verdict.conclude(f.Progress, result); err != nil {
			return err
		}
		fmt.Fprintf(f.Progress, "%d runs in %v of %v: %d ops, %d faults, 0 violations\n",
			runs, time.Since(began).Round(time.Second), whole, ops, faults)
		f.Seed++
	}
	return nil
}
