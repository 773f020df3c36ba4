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
const callersPerWorker = 2

// workload is one kind of job. Each worker has a kind of its own, so that no other can hide its stall.
type workload struct {
	kind string
	// successor has the other version than worker, and replaces it after the last restart.
	worker, successor workerCommand
	jobShape
}

// jobShape is a job that waits for the signal "go", some time after its first effect.
type jobShape struct {
	input       program
	firstEffect string
	result      string
	effects     map[string]int
}

func plainJob(kind string) jobShape {
	child := op{Op: "children", Name: "part", Kind: kind, Inputs: []program{ops(echo("1"))}}
	input := ops(step("first"), op{Op: "timer", Name: "pause", Ms: 20}, child, signalWait("go"), step("last"))
	return jobShape{input, "first", `["first", null, [[1]], true, "last"]`, map[string]int{"first": 1, "last": 1}}
}

var payrollWorkflow = jobShape{
	firstEffect: "ann",
	result:      "[true, true, true]",
	effects:     map[string]int{"ann": 1, "bob": 1, "eve": 1, "card": 1, "report": 1},
}

// buildWorkloads returns plain jobs and workflows for a language's workers of both versions.
func buildWorkloads(t *testing.T, language string, oldSource, newSource source) []workload {
	oldPlain := oldSource.scenarioWorker(t, language)
	newPlain := workerCommand{args: languages()[language]}
	oldPayroll := oldSource.application(t, language, "payroll_worker")
	newPayroll := newSource.application(t, language, "payroll_worker")
	workloads := []workload{
		{"old-" + language, oldPlain, newPlain, plainJob("old-" + language)},
		{"old-payroll-" + language, oldPayroll, newPayroll, payrollWorkflow},
		{"new-payroll-" + language, newPayroll, oldPayroll, payrollWorkflow},
	}
	if recordsTurns(language) { // today's worker takes plain jobs only after the last restart, and never passes them back
		return workloads
	}
	return append(workloads, workload{"new-" + language, newPlain, oldPlain, plainJob("new-" + language)})
}

// jobLoad keeps one worker busy.
type jobLoad struct {
	*world
	workload
	t        *testing.T
	process  *worker
	callers  *errgroup.Group
	failed   context.Context
	stopping atomic.Bool
	finished atomic.Int64
	// suspended has the jobs that wait for their signal until the upgrade is over.
	suspended []*job
}

func (u *upgrade) startJobs(w workload) {
	load := &jobLoad{world: u.world, workload: w, t: u.t}
	load.process = u.startWorker(u.t, w.worker, w.kind)
	load.callers, load.failed = errgroup.WithContext(u.t.Context())
	for range callersPerWorker {
		load.callers.Go(load.keepCalling)
	}
	u.t.Cleanup(func() { _ = load.callers.Wait() }) // a failure has been reported by then
	u.loads = append(u.loads, load)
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
	if _, err := work.Submit(ctx, l.client, l.kind, l.input, work.ID(j.id)); err != nil {
		return fmt.Errorf("submit %s: %w", j.id, err)
	}
	if err := work.Signal(ctx, l.client, j.id, "go", true); err != nil {
		return fmt.Errorf("signal %s: %w", j.id, err)
	}
	result, err := work.Await[registry.JSON](ctx, l.client, j.id)
	if err != nil {
		return fmt.Errorf("await %s: %w; %s", j.id, err, j.describe())
	}
	if !registry.EqualJSON(result, registry.JSON(l.result)) {
		return fmt.Errorf("%s has the result %s", j.id, result)
	}
	record, err := l.client.GetProcess(ctx, j.id)
	if err != nil {
		return fmt.Errorf("read %s: %w", j.id, err)
	}
	j.hadNoTrouble(record)
	j.had(l.effects)
	return nil
}

func (l *jobLoad) suspendOne() {
	j := l.submit(l.t, l.kind, l.input, nil)
	j.awaitEffect(l.firstEffect, 1)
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
	}
	for _, load := range u.loads {
		load.finishSuspended()
	}
}

// finishSuspended lets the worker finish every second suspended job, and its successor the others, as in
// the upgrade or the rollback of a fleet.
func (l *jobLoad) finishSuspended() {
	finishFrom := func(first int) {
		for i := first; i < len(l.suspended); i += 2 {
			j := l.suspended[i]
			j.signal("go", true)
			j.hadNoTrouble(j.completes(l.result))
			j.had(l.effects)
		}
	}
	finishFrom(0)
	l.process.shutDown(l.t)
	l.startWorker(l.t, l.successor, l.kind)
	finishFrom(1)
	l.t.Logf("%d jobs of the kind %s have finished", int(l.finished.Load())+len(l.suspended), l.kind)
}

// separateJournals checks that the old worker drains a job which the new one cannot adopt, and never gets
// a job which that has written to.
func (u *upgrade) separateJournals(oldWorker, newWorker workerCommand) {
	const kind = "separated"
	t := u.t
	old := u.startWorker(t, oldWorker, kind)
	outdated := u.submit(t, kind, ops(step("outer", step("inner")), signalWait("go"), step("last")), nil)
	outdated.awaitSuspension()
	old.shutDown(t)

	today := u.startWorker(t, newWorker, kind)
	outdated.stopsAsOutdated(func() { outdated.signal("go", true) })
	marked := u.submit(t, kind, ops(step("first"), signalWait("go"), step("last")), nil)
	marked.awaitSuspension()
	today.shutDown(t)
	marked.signal("go", true)

	u.startWorker(t, oldWorker, kind)
	outdated.hadNoTrouble(outdated.completes(`[["inner"], true, "last"]`))
	outdated.had(map[string]int{"outer": 1, "inner": 1, "last": 1})
	marked.wasPassedOver()
	u.startWorker(t, newWorker, kind)
	marked.hadNoTrouble(marked.completes(`["first", true, "last"]`))
	marked.had(map[string]int{"first": 1, "last": 1})
}
