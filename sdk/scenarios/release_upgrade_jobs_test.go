//go:build linux && slow

package scenarios

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"golang.org/x/sync/errgroup"
)

// callersPerWorker is the number of jobs that one worker has at a time during an upgrade.
const callersPerWorker = 4

// jobLoad keeps one worker busy. Each worker has a kind of its own, so that no other can hide its stall.
type jobLoad struct {
	*world
	t        *testing.T
	kind     string
	callers  *errgroup.Group
	failed   context.Context
	stopping atomic.Bool
	finished atomic.Int64
	// suspended has the jobs that wait for their signal until the upgrade is over.
	suspended []*job
}

func (u *upgrade) startJobs(workerName string) {
	load := &jobLoad{world: u.world, t: u.t, kind: workerName}
	u.start(u.t, workerName, load.kind)
	load.callers, load.failed = errgroup.WithContext(u.t.Context())
	for range callersPerWorker {
		load.callers.Go(load.keepCalling)
	}
	u.t.Cleanup(func() { _ = load.callers.Wait() }) // a failure has been reported by then
	u.loads = append(u.loads, load)
}

const upgradeResult = `["first", null, [[1]], true, "last"]`

var upgradeEffects = map[string]int{"first": 1, "last": 1}

func (l *jobLoad) program() program {
	child := op{Op: "children", Name: "part", Kind: l.kind, Inputs: []program{ops(echo("1"))}}
	return ops(step("first"), op{Op: "timer", Name: "pause", Ms: 20}, child, signalWait("go"), step("last"))
}

func (l *jobLoad) keepCalling() error {
	for !l.stopping.Load() {
		if err := l.runJob(); err != nil {
			return err
		}
		l.finished.Add(1)
	}
	return nil
}

// runJob retries no call, because none may fail during a rolling restart.
func (l *jobLoad) runJob() error {
	ctx, cancel := context.WithTimeout(l.t.Context(), nodetest.Patience)
	defer cancel()
	j := &job{world: l.world, t: l.t, id: l.kind + "-" + rand.Text(), effects: make(map[string][]effect)}
	l.jobs.Store(j.id, j)
	defer l.jobs.Delete(j.id)
	if _, err := work.Submit(ctx, l.client, l.kind, l.program(), work.ID(j.id)); err != nil {
		return fmt.Errorf("submit %s: %w", j.id, err)
	}
	if err := work.Signal(ctx, l.client, j.id, "go", true); err != nil {
		return fmt.Errorf("signal %s: %w", j.id, err)
	}
	result, err := work.Await[registry.JSON](ctx, l.client, j.id)
	if err != nil {
		return fmt.Errorf("await %s: %w; %s", j.id, err, j.describe())
	}
	if !registry.EqualJSON(result, registry.JSON(upgradeResult)) {
		return fmt.Errorf("%s has the result %s", j.id, result)
	}
	record, err := l.client.GetProcess(ctx, j.id)
	if err != nil {
		return fmt.Errorf("read %s: %w", j.id, err)
	}
	j.hadNoTrouble(record)
	j.had(upgradeEffects)
	return nil
}

func (l *jobLoad) suspendOne() {
	j := l.submit(l.t, l.kind, l.program(), nil)
	j.awaitEffect("first", 1)
	l.suspended = append(l.suspended, j)
}

// awaitProgress waits for more jobs than can have begun before the event.
func (l *jobLoad) awaitProgress(event string) {
	want := l.finished.Load() + callersPerWorker + 1
	nodetest.Eventually(l.t, l.kind+" finishes jobs after "+event, func() error {
		if l.failed.Err() != nil {
			l.t.Fatalf("after %s: %v", event, context.Cause(l.failed))
		}
		if missing := want - l.finished.Load(); missing > 0 {
			return fmt.Errorf("%d are missing", missing)
		}
		return nil
	})
}

func (u *upgrade) finishJobs() {
	for _, load := range u.loads {
		load.stopping.Store(true)
	}
	for _, load := range u.loads {
		check(u.t, load.callers.Wait())
		for _, j := range load.suspended {
			j.signal("go", true)
			j.hadNoTrouble(j.completes(upgradeResult))
			j.had(upgradeEffects)
		}
		u.t.Logf("the worker %s has finished %d jobs", load.kind, int(load.finished.Load())+len(load.suspended))
	}
}
