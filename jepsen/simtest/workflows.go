package simtest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/workflowtest"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/workflows"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

const (
	// maxWorkflows is how many workflows may be unfinished before no more are started.
	maxWorkflows = 6
	// maxContinues is how often a generated workflow is continued.
	maxContinues = 2
)

// workflowKinds are the kinds of all jobs that the ledger does not check.
var workflowKinds = []string{workflows.Kind, workflowtest.ChildKind, orderKind, refundKind}

// workflowLoad runs the generated programs of package workflows, and records them for their checker.
type workflowLoad struct {
	*simulation
	// patient outlasts every fault, so each of its calls has a definite outcome.
	patient *client.Client
	db      *sql.DB

	mu          sync.Mutex
	generations []history.WorkflowGeneration
	unfinished  map[string]bool
}

func newWorkflowLoad(s *simulation) *workflowLoad {
	// SQLite resolves the path of a file, which differs between runs.
	db, err := sql.Open("sqlite", fmt.Sprintf("file:/effects-%d?vfs=memdb", s.Seed))
	s.must(err)
	// One connection keeps the database alive. Transactions wait for the other on a channel, because a wait
	// inside SQLite would stop the simulated clock.
	db.SetMaxOpenConns(2)
	keeper, err := db.Conn(s.ctx)
	s.must(err)
	s.background.Go(func() {
		<-s.ctx.Done()
		_ = errors.Join(keeper.Close(), db.Close()) // the rows have been read
	})
	_, err = db.ExecContext(s.ctx, workflows.EffectsTable)
	s.must(err)
	s.must(worksql.CreateTables(s.ctx, db))
	w := &workflowLoad{simulation: s, db: db, unfinished: make(map[string]bool)}
	w.patient = s.dial(s.network.Attach(producerHost), client.WithAttemptTimeout(2*time.Second), client.WithRetryTimeout(finishLimit))
	s.must(w.patient.SetLimit(s.ctx, registry.LimitTarget{Key: workflowtest.LimitKey}, registry.Limit{Running: &s.settings.StepSlots}))
	s.background.Go(w.prune)
	return w
}

// prune keeps the state small, which makes snapshots and restarts cheap.
func (w *workflowLoad) prune() {
	for retry.Sleep(w.ctx, 2*time.Minute) {
		cutoff := uint64(time.Now().Add(-finishLimit).UnixMilli())
		for _, kind := range workflowKinds {
			_, _ = w.patient.PruneProcesses(w.ctx, cutoff, registry.ProcessListFilter{Kind: kind}) // a wrong clock can prevent it
		}
	}
}

func (w *workflowLoad) newWorker(name string, c *client.Client, options []work.WorkerOption) *work.Worker {
	process := workflows.Process{Cluster: c, Report: func(report history.Report) {
		report.Process = name
		if w.ctx.Err() == nil {
			w.recorder.Report(report)
		}
	}}
	// Jobs move between the workers, so the checker compares resumed workflows with replayed ones.
	keepsInMemory := w.random.IntN(3) > 0
	worker := process.NewWorker(workflows.ViaSQL(w.db), keepsInMemory, options...)
	work.HandleWorkflow(worker, workflowtest.ChildKind, runChild)
	return worker
}

func runChild(ctx context.Context, run *work.Run, _ []int64) (int64, error) {
	return work.Do(ctx, run, "work", func(context.Context) (int64, error) {
		if rand.IntN(6) == 0 {
			return 0, errors.New("planned")
		}
		return 1 + rand.Int64N(1<<48), nil
	}, work.StepAttempts(1))
}

// startWorkflows starts a generated workflow, and either another one or an order.
func (s *simulation) startWorkflows() {
	s.workflows.launch(s.workflows.runGenerated)
	s.workflows.launch(choose(s.random, s.workflows.runGenerated, s.orders.place))
}

// launch calls the client of a new workflow in the background.
func (w *workflowLoad) launch(accompany func(id string, seed uint64)) {
	seed := w.random.Uint64N(1 << 48)
	id := fmt.Sprint("workflow-", seed)
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.unfinished) >= maxWorkflows {
		return
	}
	w.unfinished[id] = true
	w.background.Go(func() {
		accompany(id, seed)
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.unfinished, id)
	})
}

// runGenerated submits a job, and continues it unless it completes.
func (w *workflowLoad) runGenerated(id string, seed uint64) {
	process := workflows.Process{Cluster: w.patient}
	for continues := range 1 + maxContinues {
		var state string
		w.insist("run "+id, func() (err error) {
			state, err = process.RunGeneration(w.ctx, workflows.Request{Job: id, Seed: seed, Continues: continues})
			return err
		})
		if state == "" {
			return
		}
		w.insist("read "+id, func() error { return w.readGeneration(id) })
		w.count("workflow-" + state)
		if state == "completed" && continues > 0 {
			w.count("workflow-repaired")
		}
		if state == "completed" || state == "running" {
			return
		}
	}
}

func (w *workflowLoad) readGeneration(id string) error {
	generation, err := workflows.ReadGeneration(w.ctx, w.patient, id)
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.generations = append(w.generations, generation)
	return nil
}

// finish waits for the workflows and their children, and records what the cluster and the database hold.
func (w *workflowLoad) finish() {
	w.await(finishLimit, func() bool { return len(w.running()) == 0 })
	running := w.running()
	rows, err := workflows.ReadRows(w.ctx, w.db)
	w.must(err)
	limits, err := registry.Collect(w.ctx, w.patient.ListLimits)
	w.must(err)
	w.mu.Lock()
	defer w.mu.Unlock()
	stored := history.Stored{Workflows: &history.Workflows{Generations: w.generations, Rows: rows, Unfinished: running}}
	for _, limit := range limits {
		if limit.Steps != nil {
			stored.Permits += limit.Steps.Running + limit.Steps.Waiting
		}
	}
	w.recorder.Stored(stored)
}

// running returns the jobs that are unfinished, or whose clients are.
func (w *workflowLoad) running() []string {
	w.mu.Lock()
	ids := maps.Clone(w.unfinished)
	w.mu.Unlock()
	for _, kind := range workflowKinds {
		for job, err := range work.List(w.ctx, w.patient, registry.ProcessListFilter{Kind: kind, Status: registry.StatusRunning}) {
			w.must(err)
			ids[job.ID] = true
		}
	}
	return slices.Sorted(maps.Keys(ids))
}
