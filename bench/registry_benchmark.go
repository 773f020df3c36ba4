package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-registry/holdfast/internal/app/loadgen"
	"github.com/holdfast-registry/holdfast/registry"
)

// starters start the systems. The first one is the baseline for the ratios.
var starters = []starter{
	{"holdfast", startHoldfast},
	{"etcd", startEtcd},
	{"postgres", startPostgres},
}

type starter struct {
	name  string
	start func(ctx context.Context, work string, d disks, nodes int) (system, error)
}

func known(name string) bool {
	return slices.ContainsFunc(starters, func(s starter) bool { return s.name == name })
}

func (s starter) wanted(only []string) bool { return len(only) == 0 || slices.Contains(only, s.name) }

// measured is a system with its results.
type measured struct {
	name   string
	system system
	disks  disks
	// results are by load, in the order of loads, one for each round.
	results [][]loadgen.Result
	// memory and disk are bytes per stored process, summed over all nodes.
	memory, disk float64
}

// load is one column of the comparison.
type load struct {
	workload string
	callers  int
}

const (
	lifecycles = "lifecycle"
	reads      = "read"
	// readers is the number of concurrent readers, which matters less than the number of writers.
	readers = 64
)

type report struct {
	options *options
	when    time.Time
	loads   []load
	systems []*measured
}

func measure(ctx context.Context, o *options, systems []*measured) (*report, error) {
	r := &report{options: o, when: time.Now(), systems: systems}
	for _, callers := range o.callers {
		r.loads = append(r.loads, load{lifecycles, callers})
	}
	r.loads = append(r.loads, load{reads, readers})
	for _, m := range systems {
		m.results = make([][]loadgen.Result, len(r.loads))
	}
	for round := range o.rounds {
		for i, l := range r.loads {
			for turn := range systems {
				// Rotate which system goes first.
				m := systems[(turn+round)%len(systems)]
				if err := m.run(ctx, o, round, i, l); err != nil {
					return nil, err
				}
			}
		}
	}
	for _, m := range systems {
		if err := m.fill(ctx, o.rows); err != nil {
			return nil, fmt.Errorf("%s: %w", m.name, err)
		}
	}
	return r, nil
}

func (m *measured) run(ctx context.Context, o *options, round, index int, l load) error {
	result, err := loadgen.Run(ctx, m.system, loadgen.Config{
		Workload: l.workload, Callers: l.callers, Time: o.time, WarmUp: o.time / 4, PayloadBytes: o.payload,
		Prefix: fmt.Sprintf("r%d-%d", round, index),
	})
	if err != nil {
		return fmt.Errorf("%s: %w", m.name, err)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	progress("round %d, %s, %d callers, %s: %.0f/s", round+1, l.workload, l.callers, m.name, speed(result))
	if result.Errors > 0 {
		progress("  %d calls failed: %v", result.Errors, result.ErrorCodes)
	}
	m.results[index] = append(m.results[index], result)
	return nil
}

// fill registers processes and measures the memory and disk use of each.
func (m *measured) fill(ctx context.Context, rows int) error {
	if rows == 0 {
		return nil
	}
	progress("registering %d processes in %s", rows, m.name)
	memory, err := m.system.Memory(ctx)
	if err != nil {
		return err
	}
	disk := m.diskUse()
	var working errgroup.Group
	for caller := range readers {
		working.Go(func() error {
			for n := caller; n < rows; n += readers {
				if _, err := m.system.RegisterProcess(ctx, registration(fmt.Sprintf("row-%d", n))); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := working.Wait(); err != nil {
		return err
	}
	after, err := m.system.Memory(ctx)
	m.memory = (float64(after) - float64(memory)) / float64(rows)
	m.disk = (float64(m.diskUse()) - float64(disk)) / float64(rows)
	return err
}

func (m *measured) diskUse() (size uint64) {
	for _, dir := range m.disks {
		found, _ := filepath.Glob(filepath.Join(dir, m.name+"*")) // the pattern is well formed
		for _, dir := range found {
			size += sizeOf(dir)
		}
	}
	return size
}

// speed is the throughput by which a workload is compared.
func speed(r loadgen.Result) float64 {
	if r.Workload == lifecycles {
		return r.LifecyclesPerSec
	}
	return r.OpsPerSecond
}

// registration has a 300-byte input. Each input is unique, so that a node cannot deduplicate them.
func registration(id string) registry.ProcessRegistration {
	return registry.ProcessRegistration{
		ID: id, Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "bench"},
		Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: fmt.Appendf(nil, `{"text":"%289s"}`, id)},
	}
}
