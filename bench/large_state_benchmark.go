package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/loadgen"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

func largeCommand() *cobra.Command {
	var dirs []string
	processes, leases := 0, 0
	cmd := &cobra.Command{
		Use:   "large",
		Short: "Measure Holdfast with a million processes",
		Long: `Registers many processes with inputs of 300 bytes in a cluster of three nodes, and
measures node memory, search latency, throughput before and after, throughput during a
snapshot, node startup from a snapshot, and the cost of renewing many leases.`,
		Example: "  go run . large\n  go run . large --processes 100000 --leases 10000",
		Args:    cobra.NoArgs,
	}
	cmd.AddCommand(snapshotsCommand())
	flags := cmd.Flags()
	flags.StringSliceVar(&dirs, "disks", []string{os.TempDir()}, "`directories` for the nodes' data")
	flags.IntVar(&processes, "processes", 1_000_000, "`number` of processes")
	flags.IntVar(&leases, "leases", 100_000, "`number` of leases, each renewed every ten seconds")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if processes < leases || leases < 0 || processes < 1 {
			return errors.New("--processes must be at least 1 and at least --leases")
		}
		work, d, remove, err := makeDirs(dirs)
		defer remove()
		if err != nil {
			return err
		}
		s, err := startHoldfast(cmd.Context(), work, d, 3)
		if s != nil {
			defer func() { err = errors.Join(err, s.Close()) }()
		}
		if err != nil {
			return err
		}
		return (&large{s.(*holdfast), processes, leases}).measure(cmd.Context())
	}
	return cmd
}

type large struct {
	*holdfast
	processes, leases int
}

func (l *large) measure(ctx context.Context) error {
	steps := []struct {
		name string
		run  func(ctx context.Context) (string, error)
	}{
		{"lifecycles in an empty cluster, 64 callers", l.load},
		{"registering", l.fill},
		{"node memory", l.memory},
		{"console search", l.search},
		{"lifecycles, 64 callers", l.load},
		{"lifecycles while the leader writes a snapshot", l.loadDuringSnapshot},
		{"node startup from a snapshot", l.restart},
		{"keeping leases", l.keep},
	}
	for _, step := range steps {
		progress("%s", step.name)
		found, err := step.run(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		fmt.Printf("%-48s %s\n", step.name, found)
	}
	return nil
}

func (l *large) load(ctx context.Context) (string, error) {
	result, err := loadgen.Run(ctx, l.Client, loadgen.Config{
		Workload: lifecycles, Callers: 64, Time: 8 * time.Second, WarmUp: 2 * time.Second, PayloadBytes: 256,
		Prefix: fmt.Sprintf("load-%d", rand.Uint32()),
	})
	return fmt.Sprintf("%s/s, p50 %s ms, p99 %s ms", short(result.LifecyclesPerSec), short(result.LatencyMs.P50), short(result.LatencyMs.P99)), err
}

func rowID(n int) string { return fmt.Sprintf("row-%07d", n) }

// each performs one operation on each of a number of processes, in batches.
func (h *holdfast) each(ctx context.Context, count int, make func(n int) registry.Operation, answered func(n int, a registry.OperationAnswer)) error {
	var next atomic.Int64
	var working errgroup.Group
	for range 16 {
		working.Go(func() error {
			for {
				first := int(next.Add(registry.MaxBatchOperations)) - registry.MaxBatchOperations
				if first >= count {
					return nil
				}
				var batch []registry.Operation
				for n := first; n < min(count, first+registry.MaxBatchOperations); n++ {
					batch = append(batch, make(n))
				}
				answers, err := h.Batch(ctx, batch)
				if err != nil {
					return err
				}
				for i, answer := range answers {
					answered(first+i, answer)
				}
			}
		})
	}
	return working.Wait()
}

func (l *large) fill(ctx context.Context) (string, error) {
	begin := time.Now()
	err := l.each(ctx, l.processes, func(n int) registry.Operation {
		return operation.RegisterProcess{Registration: registration(rowID(n))}
	}, func(int, registry.OperationAnswer) {})
	return fmt.Sprintf("%d processes, %s/s in batches", l.processes, short(float64(l.processes)/time.Since(begin).Seconds())), err
}

func (l *large) memory(ctx context.Context) (string, error) {
	var sizes []string
	for _, node := range l.cluster.Nodes() {
		bytes, err := residentMemory(ctx, "http://"+node.HTTPAddr+"/metrics")
		if err != nil {
			return "", err
		}
		sizes = append(sizes, fmt.Sprintf("%.2f", float64(bytes)/1e9))
	}
	slices.Sort(sizes)
	return fmt.Sprintf("%v GB", sizes), nil
}

// search runs the query behind the console's job list, five times in each sort order.
func (l *large) search(ctx context.Context) (string, error) {
	var ms []int64
	for range 5 {
		for order := registry.OrderNewest; order.Known(); order++ {
			begin := time.Now()
			query := registry.ProcessQuery{Filter: registry.ProcessListFilter{Status: registry.StatusAny}, Order: order}
			if _, err := l.SearchProcesses(ctx, query, registry.PageRequest{Size: 100}); err != nil {
				return "", err
			}
			ms = append(ms, time.Since(begin).Milliseconds())
		}
	}
	slices.Sort(ms)
	return fmt.Sprintf("median %d ms, at most %d ms", ms[len(ms)/2], ms[len(ms)-1]), nil
}

func (l *large) loadDuringSnapshot(ctx context.Context) (string, error) {
	leader, err := l.cluster.Leader(ctx)
	if err != nil {
		return "", err
	}
	c, err := client.Dial([]string{l.cluster.Node(leader).Addr})
	if err != nil {
		return "", err
	}
	defer c.Close()
	var snapshots sync.WaitGroup
	var failed error
	loading, stop := context.WithCancel(ctx)
	snapshots.Go(func() {
		for failed == nil && loading.Err() == nil {
			failed = c.TakeSnapshot(ctx)
		}
	})
	found, err := l.load(ctx)
	stop()
	snapshots.Wait()
	return found, errors.Join(err, failed)
}

func (l *large) restart(ctx context.Context) (string, error) {
	leader, err := l.cluster.Leader(ctx)
	if err != nil {
		return "", err
	}
	node := l.cluster.Node((leader + 1) % l.cluster.Len())
	if err := takeSnapshot(ctx, node); err != nil {
		return "", err
	}
	begin := time.Now()
	if err := restartNode(ctx, node); err != nil {
		return "", err
	}
	return fmt.Sprintf("%.1f s", time.Since(begin).Seconds()), nil
}

// keep renews leases in batches, as a client that holds many of them would.
func (l *large) keep(ctx context.Context) (string, error) {
	const ttlMs, interval, rounds = 30_000, 10 * time.Second, 2
	owner := registry.LeaseOwnerIdentity{OwnerID: "bench", IncarnationID: "1"}
	held := make([]registry.ProcessLease, l.leases)
	err := l.each(ctx, l.leases, func(n int) registry.Operation {
		return operation.ClaimProcessLease{ProcessID: rowID(n), Owner: owner, TTLMs: ttlMs}
	}, func(n int, a registry.OperationAnswer) { held[n] = *a.Claim.Acquired })
	if err != nil {
		return "", err
	}
	before, err := l.processorSeconds(ctx)
	if err != nil {
		return "", err
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	begin := time.Now()
	for range rounds {
		err := l.each(ctx, l.leases, func(n int) registry.Operation {
			return operation.RenewProcessLease{Lease: held[n], TTLMs: ttlMs}
		}, func(int, registry.OperationAnswer) {})
		if err != nil {
			return "", err
		}
		<-ticker.C
	}
	after, err := l.processorSeconds(ctx)
	return fmt.Sprintf("%d, renewed every %v in batches: %.2f cores in all nodes", l.leases, interval, (after-before)/time.Since(begin).Seconds()), err
}

func (l *large) processorSeconds(ctx context.Context) (sum float64, err error) {
	for _, node := range l.cluster.Nodes() {
		seconds, err := gauge(ctx, "http://"+node.HTTPAddr+"/metrics", "process_cpu_seconds_total")
		if err != nil {
			return 0, err
		}
		sum += seconds
	}
	return sum, nil
}

// takeSnapshot makes one node write a snapshot.
func takeSnapshot(ctx context.Context, node *localcluster.Node) error {
	c, err := client.Dial([]string{node.Addr})
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	return c.TakeSnapshot(ctx)
}

// restartNode kills a node, starts it again, and waits until it is ready.
func restartNode(ctx context.Context, node *localcluster.Node) error {
	if err := node.Kill(); err != nil {
		return err
	}
	return startNode(ctx, node)
}

// startNode starts a node, and waits until it is ready, however large its state.
func startNode(ctx context.Context, node *localcluster.Node) error {
	if err := node.Start(); err != nil {
		return err
	}
	for node.AwaitReady(ctx) != nil { // each call times out on its own
		if ended, err := node.Exited(); ended || ctx.Err() != nil {
			return errors.Join(fmt.Errorf("node %s did not become ready", node.ID), err, ctx.Err())
		}
	}
	return nil
}
