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
	"github.com/holdfast-registry/holdfast/jepsen/coverage"
	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
	"github.com/holdfast-registry/holdfast/jepsen/run"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
)

// errViolated makes the command exit with 1. The violations have already been printed.
var errViolated = errors.New("a guarantee was violated")

// choices lists the workloads, nemeses and situations for the help text.
func choices() string {
	var b strings.Builder
	b.WriteString("Workloads:\n")
	for _, w := range workload.All() {
		fmt.Fprintf(&b, "  %-13s %s\n", w.Name, w.Help)
	}
	b.WriteString("\nNemeses:\n")
	for _, n := range nemesis.All() {
		fmt.Fprintf(&b, "  %-14s %s\n", n.Name, n.Help)
	}
	b.WriteString("\nSituations (counted in every run):\n")
	for _, s := range coverage.All() {
		fmt.Fprintf(&b, "  %-16s %s (%s)\n", s.Name, s.Counted, s.Flags)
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
	flags.DurationVar(&f.Time, "time", length, "duration of the load and fault injection")
	flags.StringVar(&f.Workload, "workload", "mixed", "`name` of the workload")
	flags.IntVar(&f.Transfers, "transfers", 0, "with workload bank, extend the load until this `number` of transfers is committed")
	flags.IntVar(&f.Continues, "continues", 0, "with workload conversations, extend the load until jobs have continued as new this `number` of times")
	flags.StringVar(&f.Nemeses, "nemesis", nemesis.Default, "comma-separated `names` of nemeses, or none")
	flags.Uint64Var(&f.Seed, "seed", 0, "seed `number` for faults and client calls (default random, and printed)")
	flags.StringVar(&f.Net, "net", run.NetProxy, "`network` between nodes and clients: proxy, or netns (needs root on Linux; partitions only)")
	flags.DurationVar(&f.RoundTrip, "round-trip", 0, "add this `duration` to each round trip between two nodes, during and between faults; clients stay near all nodes")
	flags.StringVar(&f.FarNode, "far-node", "", "with --round-trip, delay only the links of the node with this `id`, such as n3")
	flags.StringVar(&f.VM, "vm", "", "with --net netns, run n1 in a virtual machine, from the `directory` that deploy/check-systemd has filled")
	flags.BoolVar(&f.TLS, "tls", false, "enable TLS, with certificates for nodes and tokens for clients")
	flags.StringVar(&f.Dir, "dir", "", "empty or new `directory` for the run's output (default a temporary directory)")
	flags.BoolVar(&f.keep, "keep", false, "keep the output directory and the nodes' data even if the run passes")
}

func runCommand() *cobra.Command {
	var f runFlags
	var replay replayFlags
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run a workload under faults and check its history",
		Long: `Starts real node processes behind a network that can be partitioned, and runs a
workload while nemeses inject faults. It then heals all faults, reads everything
back, compares the replicas and checks the history. The summary lists the
situations that the run covered, and counts those that it did not cover.

The output directory holds the history, faults, verdicts, node logs and
report.html. It is kept with --dir or --keep, and whenever the exit code is not 0.

Exit codes:
  0  the checkers that had something to check found no violation
  1  a guarantee was violated
  2  inconclusive: the run could not be completed or checked, it had nothing to
     check, or it missed a situation named in --require

` + choices(),
		Example: "  go run ./jepsen run --time 30s --workload mixed --nemesis kill,pause,partition --seed 7\n" +
			"  go run ./jepsen run --nodes 5 --time 5m --nemesis slow,partition,membership --dir /tmp/run\n" +
			"  go run ./jepsen run --nemesis kill,partition --round-trip 160ms --far-node n3\n" +
			"  go run ./jepsen run --net netns --vm /tmp/image --nemesis vm-pause,vm-reset,vm-clock --time 5m\n" +
			"  go run ./jepsen run --faults /tmp/run/faults.jsonl            # replay all faults\n" +
			"  go run ./jepsen run --faults /tmp/run/faults.jsonl --only 3   # replay only the third\n" +
			"  go run ./jepsen run --workload heavy --require full-log,large-snapshot --junit verdicts.xml",
		Args: cobra.NoArgs,
	}
	f.bind(cmd, 30*time.Second)
	f.verdict.bind(cmd)
	replay.bind(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.verdict.tell(cmd.OutOrStdout(), func() (result *run.Result, err error) {
			if err := replay.apply(cmd, &f.Options); err != nil {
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

// with builds the binaries and calls do. They go into a private directory, so that a concurrent
// harness cannot replace them under running nodes.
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
	if f.Binary, err = gobuild.Package(cmd.Context(), f.NodePackage(), dir, f.BuildFlags()...); err != nil {
		return err
	}
	if f.Upgrades() {
		if err := f.buildVersions(cmd.Context(), dir); err != nil {
			return err
		}
	}
	return do(cmd.Context())
}

// buildVersions builds the versions to upgrade through: the previous release, if the git history has
// it, this version, and a generated next version.
func (f *runFlags) buildVersions(ctx context.Context, dir string) error {
	from := release.Newest()
	released, err := gobuild.Release(ctx, from, dir, f.BuildFlags()...)
	switch {
	case errors.Is(err, release.ErrNoHistory):
		fmt.Fprintf(f.Progress, "skipping the upgrade from release %s: %v\n", from.Version, err)
	case err != nil:
		return err
	default:
		fmt.Fprintf(f.Progress, "upgrading from release %s (%s, format %d)\n", from.Version, from.Name(), from.Format)
		f.Programs = append(f.Programs, nemesis.Program{Name: "released", Binary: released, Format: from.Format})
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

// make performs one run. If it passes, the output that the flags do not ask for is removed.
func (f *runFlags) make(ctx context.Context) (result *run.Result, err error) {
	options, named := f.Options, f.Dir != ""
	if options.Dir, err = folder(f.Dir); err != nil {
		return nil, err
	}
	fmt.Fprintf(f.Progress, "seed %d, %d nodes, %d clients, workload %s, nemeses %s, network %s, directory %s\n",
		options.Seed, options.Nodes, options.Clients, options.Workload, options.Nemeses, options.Net, options.Dir)
	options.Binary, options.Programs = f.Binary, f.Programs
	if result, err = run.Run(ctx, options); err != nil {
		return nil, fmt.Errorf("%w\n(output directory: %s)", err, options.Dir)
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

// folder creates the output directory, or verifies that it is empty.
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
		Short: "Check the history of a saved run again",
		Long: `Checks the history saved in DIR again, and rewrites the verdicts and the report.
Exit codes are the same as for run.`,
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
	var continuous continuousFlags
	cmd := &cobra.Command{
		Use:   "soak",
		Short: "Repeat runs with consecutive seeds until one fails, or keep one cluster for hours",
		Long: `Repeats runs with consecutive seeds until --time has elapsed or a run does not pass.
Each run has its own cluster, which bounds memory, disk use and checking time. The
directories of passing runs are removed unless --dir or --keep is given. Exit codes
are the same as for run.

With --continuous, it keeps one cluster instead: three nodes with TLS, workers in Go,
Python and TypeScript, an archive, an outbox, retention, backups and faults. It exits
with 1 on a violation, or if memory, goroutines, descriptors or data directories grow.
It exits with 2 if it is interrupted, or lasts less than ten minutes after the warm-up.
Its report is always kept. Of the other flags, only --time, --seed, --dir and --keep
apply. See docs/design/soak-test.md.

` + choices(),
		Example: "  go run ./jepsen soak --time 8h\n" +
			"  go run ./jepsen soak --continuous --time 20m --dir /tmp/soak\n" +
			"  go run ./jepsen soak --time 1h --nemesis snapshot,fsync-fail,fsync-hang,powerloss",
		Args: cobra.NoArgs,
	}
	f.bind(cmd, 8*time.Hour)
	cmd.Flags().DurationVar(&each, "each", 2*time.Minute, "duration of each run")
	continuous.bind(cmd)
	cmd.PreRunE = continuous.rejectUnused
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if continuous.enabled {
			return continuous.run(cmd, &f)
		}
		return f.with(cmd, func(ctx context.Context) error { return f.soak(ctx, each) })
	}
	return cmd
}

// soak repeats runs of the given duration until the total time has elapsed.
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
	if runs == 0 {
		return errors.New("inconclusive: nothing was checked, because the soak test ended before its first run")
	}
	return nil
}
