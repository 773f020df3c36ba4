package sdkload

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

const (
	workflowWorkers, unfinishedWorkflows = 3, 24
	// maxContinues is how often one job is continued.
	maxContinues = 2
	// leastRounds is how many faults the nemeses get to inject.
	leastRounds = 3
	// workflowLimitKey is the LIMIT_KEY of the generator.
	workflowLimitKey = "generated"
)

// workflowGoals says how often each event must occur before the load ends.
var workflowGoals = map[string]int{
	"completed": 20, "failed": 3, "cancelled": 3, "completed after a continue": 3, "worker killed": 2,
	"received sql": 10, "received once": 3, "received limited": 3, "received signal": 3, "received question": 1,
	"received child": 3, "received cleanup": 1, "gave_up sql": 1, "failed timeout": 1,
}

// Workflows is the workload of that name. It shares the gateways and the faults of a [Load].
type Workflows struct {
	*Load
	python language
	// effects is the database of the SQL steps.
	effects *sql.DB
	// results has the reports of the client that no lane has taken yet, by job.
	results map[string]history.Report
	// goals has what is left of workflowGoals, and counted the events that a replay must not count again.
	goals   map[string]int
	counted sync.Map
	calms   int
	seen    history.Workflows
}

// NewWorkflows creates the limit and the database. The caller must close the result.
func NewWorkflows(ctx context.Context, options Options) (*Workflows, error) {
	t, err := findTools()
	if err != nil {
		return nil, err
	}
	if err := limitSteps(ctx, options.Admin, workflowLimitKey); err != nil {
		return nil, fmt.Errorf("set the limit of steps: %w", err)
	}
	path := filepath.Join(options.Dir, "effects.db")
	effects, err := createEffects(ctx, path)
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", path, err)
	}
	env := []string{t.pythonPath() + ":" + filepath.Join(t.root, "sdk/python/tests"), "DATABASE_URL=sqlite:///" + path}
	w := &Workflows{
		Load:    &Load{clients: newGroup(), workers: newGroup(), latest: make(map[string]uint64), unfinished: unfinishedWorkflows},
		python:  language{name: "python", command: []string{t.python, t.source("workflows.py")}, env: env},
		effects: effects, results: make(map[string]history.Report), goals: maps.Clone(workflowGoals),
	}
	w.supervisor = newSupervisor(options, nil, w.record)
	return w, nil
}

// createEffects creates a table in which no constraint keeps a step from committing twice.
func createEffects(ctx context.Context, path string) (*sql.DB, error) {
	db, err := sql.Open("sqlite", path)
	if err != nil {
		return nil, err
	}
	_, err = db.ExecContext(ctx, "PRAGMA journal_mode = WAL; CREATE TABLE effects (job text, path text, value text)")
	if err := errors.Join(err, worksql.CreateTables(ctx, db)); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// Start starts all processes. Until load is done, jobs are submitted and the workers suffer faults.
func (w *Workflows) Start(load context.Context) {
	client, _ := w.newProgram(load, w.python, "client", 1)
	w.clients.run(func(ctx context.Context) error { return w.runClient(ctx, load, client) })
	for number := range workflowWorkers {
		worker, network := w.newProgram(load, w.python, "worker", number+1)
		spacing := 8 * (number + 1) // or all workers would be restarting at once
		w.workers.run(func(ctx context.Context) error {
			return w.supervise(ctx, load, worker, func(p *process) syscall.Signal { return w.harm(load, p, network, spacing) })
		})
	}
}

// harm partitions a worker, pauses it, and then kills it or shuts it down.
func (w *Workflows) harm(load context.Context, p *process, network *gateway, spacing int) syscall.Signal {
	w.awaitGenerations(load, spacing)
	w.partition(load, p, network, "AdvanceJobs")
	w.awaitGenerations(load, spacing)
	p.pause(load, w.between(leaseTTL/2, 2*leaseTTL))
	w.awaitGenerations(load, spacing)
	if w.draw(3) == 0 || load.Err() != nil {
		return syscall.SIGTERM
	}
	_ = p.end(syscall.SIGKILL) // supervise gets the same error
	w.reach("worker killed")
	return syscall.SIGKILL
}

// Calm waits before the next fault of the cluster, or until load is done.
func (w *Workflows) Calm(load context.Context, _ int) {
	w.update(func() { w.calms++ })
	w.awaitGenerations(load, 8)
}

// awaitGenerations spaces faults by progress instead of time, so that they do not starve a slow machine.
func (w *Workflows) awaitGenerations(load context.Context, mean int) {
	w.mu.Lock()
	until := len(w.seen.Generations) + mean/2 + w.random.IntN(mean)
	w.mu.Unlock()
	w.await(load, func() bool { return len(w.seen.Generations) >= until })
}

func (w *Workflows) reach(goal string) {
	w.update(func() {
		w.goals[goal]--
		if w.goals[goal] <= 0 {
			delete(w.goals, goal)
		}
	})
}

// AwaitGoals waits until the run has exercised enough.
func (w *Workflows) AwaitGoals(ctx context.Context) {
	w.approach(ctx, func() (distance int) {
		for _, times := range w.goals {
			distance += times
		}
		return distance + max(0, leastRounds+1-w.calms)
	})
}

// Progress says how far the load has come.
func (w *Workflows) Progress() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return fmt.Sprint(len(w.seen.Generations), " generations")
}

func (w *Workflows) record(report history.Report) {
	if report.Type == history.ReportResult {
		w.Recorder.Report(report)
		w.update(func() { w.results[report.Job] = report })
		return
	}
	w.Load.record(report)
	goal := fmt.Sprint(report.Type, " ", report.Kind)
	if _, replayed := w.counted.LoadOrStore([3]string{goal, report.Job, report.Call}, true); !replayed {
		w.reach(goal)
	}
}

// runClient runs the client until ctx is done, and gives it jobs until load is done.
func (w *Workflows) runClient(ctx, load context.Context, client program) error {
	p, err := w.start(client, 0)
	if err != nil {
		return err
	}
	var lanes sync.WaitGroup
	failures := make([]error, unfinishedWorkflows)
	for lane := range unfinishedWorkflows {
		lanes.Go(func() {
			for load.Err() == nil && failures[lane] == nil {
				failures[lane] = w.runJob(ctx, p)
			}
			w.update(func() { w.unfinished-- })
		})
	}
	lanes.Wait()
	<-ctx.Done()
	return errors.Join(append(failures, p.end(syscall.SIGTERM))...)
}

// runJob has the client submit a job, and continue it unless it completes.
func (w *Workflows) runJob(ctx context.Context, client *process) error {
	seed := w.draw(1 << 48)
	id := fmt.Sprint("seed-", seed)
	for continues := range 1 + maxContinues {
		if err := json.NewEncoder(client.stdin).Encode(map[string]any{"job": id, "seed": seed, "continues": continues}); err != nil {
			return err
		}
		state := w.awaitState(ctx, id)
		if state == "" {
			return nil
		}
		if err := persist(ctx, func(ctx context.Context) error { return w.readGeneration(ctx, id) }); err != nil {
			return fmt.Errorf("read job %s: %w", id, err)
		}
		w.reach(state)
		if continues > 0 {
			w.reach(state + " after a continue")
		}
		if state == "completed" || state == "running" {
			break
		}
	}
	return nil
}

// awaitState returns the state in which the client has left a job, or "" if no generation has ended.
func (w *Workflows) awaitState(ctx context.Context, id string) (state string) {
	w.await(ctx, func() bool {
		result, ok := w.results[id]
		delete(w.results, id)
		state = string(result.Value)
		return ok
	})
	return state
}

func (w *Workflows) readGeneration(ctx context.Context, id string) error {
	record, err := w.Admin.GetProcess(ctx, id)
	if err != nil {
		return err
	}
	job, err := w.withEvents(ctx, &record)
	if err != nil {
		return err
	}
	fence, err := w.Admin.CheckFence(ctx, id, 1)
	if err != nil {
		return err
	}
	generation := history.WorkflowGeneration{Job: job, LastToken: fence.FencingToken}
	w.update(func() { w.seen.Generations = append(w.seen.Generations, generation) })
	return nil
}

// Finish waits for the jobs and their children, and records what the cluster and the database hold.
func (w *Workflows) Finish(ctx context.Context) error {
	finishing, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	w.await(finishing, func() bool { return w.unfinished == 0 })
	if err := errors.Join(w.clients.stop(), w.awaitIdle(ctx, finishing)); err != nil {
		return err
	}
	// The shutdown of a worker might release a permit that has leaked.
	permits, err := w.countPermits(ctx)
	if err := errors.Join(err, w.workers.stop(), w.readRows(ctx)); err != nil {
		return err
	}
	w.seen.Missed = slices.Sorted(maps.Keys(w.goals))
	w.Recorder.Stored(history.Stored{Permits: permits, Workflows: &w.seen})
	return nil
}

// awaitIdle notes the jobs that are still running when finishing is done.
func (w *Workflows) awaitIdle(ctx, finishing context.Context) error {
	for {
		page, err := w.Admin.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusRunning}, registry.PageRequest{Size: 100})
		if err == nil && len(page.Items) == 0 || !retry.Sleep(finishing, 100*time.Millisecond) {
			for _, job := range page.Items {
				w.seen.Unfinished = append(w.seen.Unfinished, job.ID)
			}
			return err
		}
	}
}

func (w *Workflows) readRows(ctx context.Context) error {
	rows, err := w.effects.QueryContext(ctx, "SELECT job, path, value FROM effects")
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var row history.WorkflowRow
		if err := rows.Scan(&row.Job, &row.Call, &row.Value); err != nil {
			return err
		}
		w.seen.Rows = append(w.seen.Rows, row)
	}
	return rows.Err()
}

// Close stops all processes. The context that was passed to Start must be done.
func (w *Workflows) Close() error {
	err := errors.Join(w.clients.stop(), w.workers.stop(), w.effects.Close())
	for _, network := range w.gateways {
		network.close()
	}
	return err
}
