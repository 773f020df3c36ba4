package mutants

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/nemesis"
	"github.com/holdfast-registry/holdfast/jepsen/run"
	"github.com/holdfast-registry/holdfast/jepsen/sdkload"
	"github.com/holdfast-registry/holdfast/jepsen/variant"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
)

// Options configures [Mutant.Hunt].
type Options struct {
	// Dir is the directory for the binaries.
	Dir string
	// Time is the total time under load, across all runs, after which a mutant has survived.
	Time time.Duration
	// Seed is the seed of the first run. Each later run increments it.
	Seed uint64
	// Control runs without the mutation, so no violation may be found.
	Control bool
}

// Finding is the result of testing one mutant.
type Finding struct {
	Mutant Mutant
	// Caught is the property whose violation exposed the mutant, or "" if there was none.
	Caught string
	// Detail describes the violation.
	Detail string
	// Seed is the seed of the last run, and Runs is the number of runs.
	Seed uint64
	Runs int
	// Ops and Took are the number of operations and the time under load until the violation, or the
	// totals if there was none.
	Ops  int
	Took time.Duration
	// Control is true if the runs were made without the mutation.
	Control bool
	// Cannot explains why this machine does not support the run, or is "" if it does.
	Cannot string
	// Failed is the harness error that left the result inconclusive.
	Failed error
}

// Missed reports whether the mutant survived runs that should have caught it.
func (f Finding) Missed() bool {
	return f.Caught == "" && !f.Control && f.Cannot == "" && f.Failed == nil
}

// String formats the finding as one line.
func (f Finding) String() string {
	m, took := f.Mutant, f.Took.Round(100*time.Millisecond)
	switch {
	case f.Failed != nil:
		return fmt.Sprintf("failed      %-18s %v", m.Name, f.Failed)
	case f.Cannot != "":
		return fmt.Sprintf("not run     %-18s %s", m.Name, f.Cannot)
	}
	how := fmt.Sprintf("%d operations, %v, seed %d, run %d, workload %s, nemesis %s", f.Ops, took, f.Seed, f.Runs, m.Run.Workload, m.Run.Nemeses)
	switch {
	case f.Control && f.Caught == "":
		return fmt.Sprintf("sound       %-18s %s", m.Name, how)
	case f.Control:
		return fmt.Sprintf("VIOLATED    %-18s %s: %s", m.Name, how, f.Caught)
	case f.Caught == "":
		return fmt.Sprintf("NOT CAUGHT  %-18s %s", m.Name, how)
	}
	return fmt.Sprintf("caught      %-18s %s: %s", m.Name, how, f.Caught)
}

// Hunt repeats the mutant's run with consecutive seeds until a property that it targets is violated
// or time runs out. Runs that could not be started or checked are reported as an error, unless
// another run catches the mutant.
func (m Mutant) Hunt(ctx context.Context, options Options) (f Finding, err error) {
	f = Finding{Mutant: m, Seed: options.Seed, Control: options.Control, Cannot: m.Run.cannot()}
	if f.Cannot != "" {
		return f, nil
	}
	defer func() {
		if f.Caught == "" {
			f.Failed = err
		}
	}()
	o := run.Options{
		Nodes: 3, Clients: 8, Workload: m.Run.Workload, Nemeses: m.Run.Nemeses, Net: run.NetProxy,
		Time: min(m.Run.Each, options.Time),
	}
	flags := o.BuildFlags()
	if !options.Control {
		overlay, err := variant.Overlay(filepath.Join(options.Dir, m.Name), m.Edits)
		if err != nil {
			return f, err
		}
		if m.isOfNodes() {
			flags = append(flags, overlay)
		}
		if m.isOfWorkers() {
			if o.Worker, err = gobuild.Package(ctx, module+"jepsen", options.Dir, overlay); err != nil {
				return f, err
			}
		}
	}
	if o.Binary, err = gobuild.Package(ctx, o.NodePackage(), options.Dir, flags...); err != nil {
		return f, err
	}
	var failures error
	for f.Took+o.Time <= options.Time && ctx.Err() == nil {
		o.Seed = options.Seed + uint64(f.Runs)
		f.Runs, f.Seed = f.Runs+1, o.Seed
		result, err := once(ctx, o)
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s, seed %d: %w", m.Name, o.Seed, err))
			f.Took += o.Time
			continue
		}
		if m.judge(&f, result, options.Control) {
			return f, nil
		}
	}
	if ctx.Err() != nil {
		failures = errors.Join(failures, ctx.Err())
	}
	return f, failures
}

// cannot explains why this machine does not support the run's workload or one of its nemeses, or returns "".
func (r Run) cannot() string {
	if w, _ := workload.ByName(r.Workload); w.SDKs && !w.Conversations && !w.Failures && !w.Locks {
		if err := sdkload.CheckTools(w.Bank); err != nil {
			return err.Error()
		}
	}
	chosen, _ := nemesis.ByNames(r.Nemeses) // a test checks every name in the catalog
	for _, n := range chosen {
		if n.Cannot == nil {
			continue
		}
		if reason := n.Cannot(new(faultnet.Proxy)); reason != "" {
			return reason
		}
	}
	return ""
}

// once performs a run in a temporary directory, which it then removes.
func once(ctx context.Context, o run.Options) (result *run.Result, err error) {
	if o.Dir, err = os.MkdirTemp("", "holdfast-mutant-"); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.Dir)) }()
	return run.Run(ctx, o)
}

// judge records the earliest violation of a property that the mutant targets. In a control run,
// every property counts.
func (m Mutant) judge(f *Finding, result *run.Result, control bool) (found bool) {
	var began, ended int64
	for i, o := range result.History.Ops {
		if i == 0 {
			began = o.InvokeNs
		}
		ended = max(ended, o.InvokeNs, o.ReturnNs)
	}
	reports := result.History.SDK.Reports
	if len(reports) > 0 {
		began, ended = reports[0].AtNs, reports[len(reports)-1].AtNs
	}
	var first *check.Violation
	for _, v := range result.Verdicts.Violations() {
		if v.AtNs == 0 {
			v.AtNs = ended // detected only when the run was over
		}
		if (control || slices.Contains(m.Run.Broken, v.Sentence)) && (first == nil || v.AtNs < first.AtNs) {
			first = &v
		}
	}
	if first != nil {
		ended, f.Caught, f.Detail = first.AtNs, string(first.Sentence), first.Detail
	}
	if first == nil || first.AtNs == 0 { // a violation without a time counts the whole run
		f.Took += result.Config.Time
		f.Ops += result.Ops
		return first != nil
	}
	f.Took += time.Duration(ended - began)
	for _, o := range result.History.Ops {
		if o.InvokeNs <= ended {
			f.Ops++
		}
	}
	for _, r := range reports {
		if r.AtNs <= ended {
			f.Ops++
		}
	}
	if w, _ := workload.ByName(m.Run.Workload); w.Locks {
		for _, h := range result.History.Holds {
			if h.BeganNs <= ended {
				f.Ops++
			}
		}
	}
	return true
}
