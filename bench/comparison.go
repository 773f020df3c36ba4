package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// contender is a system in the comparison of jobs, runs or SDKs.
type contender interface {
	// Label is the heading of its column.
	Label() string
	// Settings names its version, and the settings that affect speed or durability.
	Settings() string
	Close() error
}

// A startFunc also returns the system after an error, if the system has to be closed.
type startFunc[S contender] func(ctx context.Context, work string, d disks) (S, error)

// comparisonOptions are the options that the commands jobs, runs and sdks share.
type comparisonOptions struct {
	disks, only []string
	rounds      int
	syncDelay   time.Duration
}

func (o *comparisonOptions) addFlags(cmd *cobra.Command, systems ...string) {
	flags := cmd.Flags()
	flags.StringSliceVar(&o.disks, "disks", []string{os.TempDir()}, "`directories` for the nodes' data")
	flags.StringSliceVar(&o.only, "only", systems, "`systems` to start")
	flags.IntVar(&o.rounds, "rounds", 5, "`number` of rounds")
	flags.DurationVar(&o.syncDelay, "sync-delay", 0, "add this `duration` to every fsync and fdatasync, as on a slow disk (Linux only)")
}

// comparison is a set of systems that run side by side.
type comparison[S contender] struct {
	*comparisonOptions
	systems  []S
	cleanups []func() error
}

// startAll starts the systems that the options select. The caller has to call close in any case.
func (c *comparison[S]) startAll(ctx context.Context, starters map[string]startFunc[S]) error {
	if c.rounds < 1 || len(c.disks) == 0 {
		return errors.New("at least one round and one disk are needed")
	}
	for i, name := range c.only {
		if starters[name] == nil {
			return fmt.Errorf("--only takes %s, not %q", strings.Join(slices.Sorted(maps.Keys(starters)), ", "), name)
		}
		if slices.Index(c.only, name) < i {
			return fmt.Errorf("--only names %s twice", name)
		}
	}
	for _, name := range c.only {
		if err := c.start(ctx, name, starters[name]); err != nil {
			return err
		}
	}
	return nil
}

func (c *comparison[S]) start(ctx context.Context, name string, start startFunc[S]) error {
	work, d, remove, err := makeDirs(c.disks)
	c.cleanups = append(c.cleanups, func() error { remove(); return nil })
	if err != nil {
		return err
	}
	progress("starting %s", name)
	s, err := start(ctx, work, d)
	if errors.Is(err, errAbsent) {
		progress("skipping %s: %v", name, err)
		return nil
	}
	if any(s) != nil {
		c.cleanups = append(c.cleanups, s.Close)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	c.systems = append(c.systems, s)
	return nil
}

func (c *comparison[S]) close() (err error) {
	for _, cleanup := range slices.Backward(c.cleanups) {
		err = errors.Join(err, cleanup())
	}
	return err
}

// inTurn measures one row on each system, so that the figures of a ratio are close in time. The
// order rotates with the round, because a system's background work can slow the next one down.
func (c *comparison[S]) inTurn(ctx context.Context, round int, row string, measure func(context.Context, S) error) error {
	progress("round %d of %d: %s", round, c.rounds, row)
	for i := range c.systems {
		s := c.systems[(round+i)%len(c.systems)]
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute) // do not hang on a lost job
		err := measure(ctx, s)
		cancel()
		if err != nil {
			return fmt.Errorf("%s, %s: %w", s.Label(), row, err)
		}
	}
	return nil
}

// print writes the settings and the tables as Markdown.
func (c *comparison[S]) print(out io.Writer, tables ...*table) error {
	sync, err := syncTime(c.disks[0])
	fmt.Fprintf(out, "Median of %d rounds (lowest to highest). Ratios are computed within each round.\n", c.rounds)
	fmt.Fprintf(out, "%d cores, %s. A sync took %s ms, of which %v were added.\n\n", runtime.NumCPU(), runtime.Version(), short(sync), c.syncDelay)
	var labels []string
	for _, s := range c.systems {
		labels = append(labels, s.Label())
		fmt.Fprintf(out, "* **%s**: %s.\n", s.Label(), s.Settings())
	}
	for _, t := range tables {
		t.print(out, labels)
	}
	return err
}

// syncTime returns the median time of a small write and its sync, in milliseconds.
func syncTime(dir string) (float64, error) {
	file, err := os.CreateTemp(dir, "holdfast-bench")
	if err != nil {
		return 0, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	var ms []float64
	for range 51 {
		begin := time.Now()
		if _, err := file.WriteAt(make([]byte, 4096), 0); err != nil {
			return 0, err
		}
		if err := file.Sync(); err != nil {
			return 0, err
		}
		ms = append(ms, millisSince(begin))
	}
	return spreadOf(ms).Median, nil
}

func millisSince(begin time.Time) float64 { return time.Since(begin).Seconds() * 1000 }

// moduleVersion returns the version of a dependency of this binary.
func moduleVersion(path string) string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range info.Deps {
			if module.Path == path {
				return module.Version
			}
		}
	}
	return "(unknown version)"
}

// pollInterval is how often a system without a blocking call is polled.
const pollInterval = 5 * time.Millisecond

func poll(ctx context.Context, done func() (bool, error)) error {
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		if yes, err := done(); yes || err != nil {
			return err
		}
	}
	return ctx.Err()
}
