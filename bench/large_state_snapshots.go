package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

const (
	baselineLabel = "Baseline"
	// fixedSpacing is the log between two snapshots up to 0.3.0, and the least spacing since.
	fixedSpacing = 256 << 20
	// runUp is how long the steady load runs before the first snapshot is due.
	runUp = 5 * time.Second
	// settling follows a snapshot: the node deletes the oldest snapshot and compacts its log.
	settling = time.Second
)

type snapshotOptions struct {
	disks           []string
	stateMB, rateMB int
	baseline        string
}

func snapshotsCommand() *cobra.Command {
	var o snapshotOptions
	cmd := &cobra.Command{
		Use:   "snapshots",
		Short: "Measure what snapshots of a large state cost",
		Long: `Fills three nodes with jobs of 100 steps of 20 kB of random text, and restarts a follower
with the longest log that it may have. Then more such jobs run and are pruned at a steady
rate, beside 50 submits a second, until every node has taken a snapshot. To save time, the
log is first filled at full speed to just before that snapshot is due.

It needs about six times the state in memory, and 15 times on disk.`,
		Example: "  go run . large snapshots --state-mb 3000 --baseline /tmp/holdfast-0.3.0",
		Args:    cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&o.disks, "disks", []string{os.TempDir()}, "`directories` for the nodes' data")
	flags.IntVar(&o.stateMB, "state-mb", 1000, "size of the state in `MB`")
	flags.IntVar(&o.rateMB, "rate-mb", 8, "steady load in `MB` of steps a second")
	flags.StringVar(&o.baseline, "baseline", "", "holdfast `binary` of 0.3.0 or older to compare with")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if o.stateMB < 2 || o.rateMB < 1 || o.rateMB > 40 || len(o.disks) == 0 {
			return errors.New("--state-mb must be at least 2, --rate-mb between 1 and 40, and --disks not empty")
		}
		return compareSnapshots(cmd.Context(), &o, os.Stdout)
	}
	return cmd
}

func compareSnapshots(ctx context.Context, o *snapshotOptions, out io.Writer) error {
	results := newTable("Snapshots of %d MB under %d MB/s of steps", o.stateMB, o.rateMB)
	defer results.print(out, []string{holdfastLabel, baselineLabel})
	if err := (&snapshotRun{options: o, label: holdfastLabel, results: results}).run(ctx); err != nil || o.baseline == "" {
		return err
	}
	return (&snapshotRun{options: o, label: baselineLabel, binary: o.baseline, results: results}).run(ctx)
}

// snapshotRun measures one version on a cluster of its own.
type snapshotRun struct {
	options *snapshotOptions
	label   string
	// binary is built from the working tree if it is empty.
	binary  string
	results *table

	cluster *localcluster.Cluster
	steps   *stepWriter
}

func (r *snapshotRun) report(row string, value float64) { r.results.add(row, r.label, value) }

func (r *snapshotRun) run(ctx context.Context) (err error) {
	work, d, remove, err := makeDirs(r.options.disks)
	defer remove()
	if err != nil {
		return err
	}
	if err := r.create(ctx, work, d); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.cluster.Close()) }()
	c, err := client.Dial(r.cluster.Addrs())
	if err != nil {
		return err
	}
	defer c.Close()
	r.steps = &stepWriter{client: c}
	begin := time.Now()
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"filling", r.fill},
		{"restarting with the longest log", r.restart},
		{"writing until a snapshot is almost due", r.approach},
		{"steady load", r.steady},
	} {
		progress("%s, %.0f s: %s", r.label, time.Since(begin).Seconds(), step.name)
		if err := step.run(ctx); err != nil {
			return fmt.Errorf("%s, %s: %w", r.label, step.name, err)
		}
	}
	return nil
}

func (r *snapshotRun) create(ctx context.Context, work string, d disks) (err error) {
	if r.binary == "" {
		r.binary = filepath.Join(work, "holdfast")
		if err := build(ctx, r.binary, "./cmd/holdfast", "-C", ".."); err != nil {
			return err
		}
	}
	node := 0
	r.cluster, err = localcluster.NewCluster(localcluster.Options{Binary: r.binary, Dir: work, Volume: func(id, dir string) error {
		target, err := d.dataDir(node, "holdfast-"+id)
		node++
		if err != nil {
			return err
		}
		return os.Symlink(target, dir)
	}})
	return err
}

// eachNode runs a function for all nodes at once.
func (r *snapshotRun) eachNode(do func(*localcluster.Node) error) error {
	var all errgroup.Group
	for _, node := range r.cluster.Nodes() {
		all.Go(func() error { return do(node) })
	}
	return all.Wait()
}

// fill builds the state and one snapshot of it. Until restart, the nodes take none by themselves.
func (r *snapshotRun) fill(ctx context.Context) error {
	for _, node := range r.cluster.Nodes() {
		node.Use(r.binary, "--snapshot-bytes", "1TiB", "--snapshot-entries", "1000000000")
	}
	if err := r.cluster.Start(); err != nil {
		return err
	}
	if err := r.cluster.AwaitReady(ctx); err != nil {
		return err
	}
	if err := r.steps.burst(ctx, float64(r.options.stateMB)*1e6, keepJobs); err != nil {
		return err
	}
	return r.eachNode(func(node *localcluster.Node) error { return takeSnapshot(ctx, node) })
}

// restart times a follower from a kill until it is ready, and then restarts the other nodes. All
// have their default settings afterwards.
func (r *snapshotRun) restart(ctx context.Context) error {
	leader, err := r.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	follower := r.cluster.Node((leader + 1) % r.cluster.Len())
	longest := float64(fixedSpacing)
	if r.label != baselineLabel {
		// A node that has to wait for its turn lets the log grow by another quarter.
		longest = 1.25 * max(longest, newestSnapshotBytes(follower))
	}
	if err := r.steps.burst(ctx, longest, pruneJobs); err != nil {
		return err
	}
	logBytes, err := nodeGauge(ctx, follower, "holdfast_log_bytes_since_snapshot")
	if err != nil {
		return err
	}
	for _, node := range r.cluster.Nodes() {
		node.Use(r.binary)
	}
	begin := time.Now()
	if err := restartNode(ctx, follower); err != nil {
		return err
	}
	r.report("longest log, MB", logBytes/1e6)
	r.report("restart of a follower with that log, s", time.Since(begin).Seconds())
	return r.eachNode(func(node *localcluster.Node) error {
		if node == follower {
			return nil
		}
		return restartNode(ctx, node)
	})
}

// approach leaves the nodes runUp before their next snapshot.
func (r *snapshotRun) approach(ctx context.Context) error {
	due := float64(fixedSpacing)
	if r.label != baselineLabel {
		// The nodes have replayed an overdue log, and compact it first. The baseline counts its log
		// from the restart.
		err := r.eachNode(func(node *localcluster.Node) error { return compact(ctx, node) })
		if err != nil {
			return err
		}
		if due, err = nodeGauge(ctx, r.cluster.Node(0), "holdfast_snapshot_due_bytes"); err != nil {
			return err
		}
	}
	r.steps.written.Store(0)
	// The log holds a little more than the steps.
	return r.steps.burst(ctx, 0.99*due-runUp.Seconds()*float64(r.options.rateMB)*1e6, pruneJobs)
}

// steady runs the steady load until every node has taken a snapshot.
func (r *snapshotRun) steady(ctx context.Context) error {
	loading, stop := context.WithCancel(ctx)
	defer stop()
	load, loading := errgroup.WithContext(loading)
	var submits []timedCall
	load.Go(func() error { return r.steps.trickle(loading, float64(r.options.rateMB)*1e6) })
	load.Go(func() (err error) {
		submits, err = probeSubmits(loading, r.steps.client)
		return err
	})
	begin, before := time.Now(), r.steps.written.Load()
	seen := watchSnapshots(loading, r.cluster.Nodes(), r.steps)
	rate := float64(r.steps.written.Load()-before) / time.Since(begin).Seconds()
	stop()
	if err := errors.Join(load.Wait(), ctx.Err()); err != nil {
		return err
	}
	r.report("steps written, MB/s", rate/1e6)
	r.reportSnapshots(seen)
	r.reportSubmits(submits, seen)
	return r.reportMemory(ctx)
}

func (r *snapshotRun) reportSnapshots(seen []seenSnapshot) {
	var bytes, steps, seconds float64
	together := 0
	for _, s := range seen {
		bytes += s.bytes
		steps += s.stepBytes
		seconds += s.end.Sub(s.begin).Seconds()
		running := 0
		for _, other := range seen {
			if !s.begin.Before(other.begin) && s.begin.Before(other.end) {
				running++
			}
		}
		together = max(together, running)
	}
	r.report("snapshot, MB", bytes/float64(len(seen))/1e6)
	r.report("snapshot bytes for each new byte", bytes/steps)
	r.report("time to write a snapshot, s", seconds/float64(len(seen)))
	r.report("nodes that write one at the same time", float64(together))
}

func (r *snapshotRun) reportSubmits(submits []timedCall, seen []seenSnapshot) {
	var during, otherwise []float64
	for _, call := range submits {
		ms := call.took.Seconds() * 1000
		if slices.ContainsFunc(seen, func(s seenSnapshot) bool { return call.due.After(s.begin) && call.due.Before(s.end.Add(settling)) }) {
			during = append(during, ms)
		} else {
			otherwise = append(otherwise, ms)
		}
	}
	r.report("submit during a snapshot, p50 ms", nearestRank(during, 50))
	r.report("submit during a snapshot, p99 ms", nearestRank(during, 99))
	r.report("submit otherwise, p99 ms", nearestRank(otherwise, 99))
}

func (r *snapshotRun) reportMemory(ctx context.Context) error {
	var most float64
	for _, node := range r.cluster.Nodes() {
		bytes, err := nodeGauge(ctx, node, "process_resident_memory_bytes")
		if err != nil {
			return err
		}
		most = max(most, bytes)
	}
	r.report("memory of the largest node, MB", most/1e6)
	return nil
}

// nearestRank returns a percentile, or 0 if there are no values.
func nearestRank(values []float64, percent int) float64 {
	if len(values) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(values))[(len(values)*percent-1)/100]
}

func nodeGauge(ctx context.Context, node *localcluster.Node, name string) (float64, error) {
	return gauge(ctx, "http://"+node.HTTPAddr+"/metrics", name)
}

// compact gives all nodes the same distance to their next snapshot. One that was due during a replay may have
// left any length of log.
func compact(ctx context.Context, node *localcluster.Node) error {
	if err := takeSnapshot(ctx, node); err != nil {
		return err
	}
	retry.Sleep(ctx, 2*settling) // the node sets the next spacing
	return ctx.Err()
}
