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
	"strings"
	"sync"
	"syscall"
	"time"

	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/workflows"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/worksql"
)

const (
	// workflowsPerClient is how many unfinished jobs each language has.
	workflowsPerClient = 16
	// maxContinues is how often one job is continued.
	maxContinues = 2
	// leastRounds is how many faults the nemeses get to inject.
	leastRounds = 3
	// workflowLimitKey is the limit key of all generators.
	workflowLimitKey = "generated"
)

// workflowGoals says how often each event must occur in each language before the load ends.
var workflowGoals = map[string]int{
	"completed": 20, "failed": 3, "cancelled": 3, "completed after a continue": 3, "worker killed": 2,
	"received sql": 10, "received once": 3, "received limited": 3, "received signal": 3, "received question": 1,
	"received child": 3, "received cleanup": 1, "gave_up sql": 1, "failed timeout": 1,
	"replayed": 3, "resumed from memory": 1,
}

// Workflows is the workload of that name. It shares the gateways and the faults of a [Load].
type Workflows struct {
	*Load
	// sqlite is the database of Python's SQL steps. Those of TypeScript and Go use PostgreSQL.
	sqlite *sql.DB
	// results has the reports of the clients that no lane has taken yet, by job.
	results map[string]history.Report
	// goals has what is left of workflowGoals, and counted the events that a replay must not count again.
	goals   map[string]int
	counted sync.Map
	calms   int
	seen    history.Workflows
}

// NewWorkflows builds the programs, and creates the limit and the databases. The caller must close the result.
func NewWorkflows(ctx context.Context, options Options) (*Workflows, error) {
	languages, err := buildLanguages(ctx, options.Dir, "workflows")
	if err != nil {
		return nil, err
	}
	if err := limitSteps(ctx, options.Admin, workflowLimitKey); err != nil {
		return nil, fmt.Errorf("set the limit of steps: %w", err)
	}
	path := filepath.Join(options.Dir, "effects.db")
	sqlite, err := sql.Open("sqlite", path+"?_pragma=journal_mode(WAL)")
	if err != nil {
		return nil, err
	}
	postgres, err := startDatabase(ctx)
	if err != nil {
		return nil, errors.Join(err, sqlite.Close())
	}
	python, typescript := &languages[0], &languages[1]
	python.env = append(python.env, "DATABASE_URL=sqlite:///"+path)
	typescript.env = append(typescript.env, "DATABASE_URL="+postgres.url())
	languages = append(languages, language{
		name: "go", command: options.Workflows, env: []string{options.addrsEnv(), "DATABASE_URL=" + postgres.url()}, usesGRPC: true,
	})
	w := &Workflows{
		Load: &Load{
			languages: languages, clients: newGroup(), workers: newGroup(),
			latest: make(map[string]uint64), unfinished: len(languages) * workflowsPerClient,
		},
		sqlite: sqlite, results: make(map[string]history.Report), goals: make(map[string]int),
	}
	w.supervisor = newSupervisor(options, postgres, w.record)
	for _, in := range languages {
		for event, times := range workflowGoals {
			w.goals[goalOf(in.name, event)] = times
		}
	}
	if err := errors.Join(createEffects(ctx, sqlite, workflows.EffectsTable), createEffects(ctx, postgres.pool, workflows.EffectsTable+slowCommits)); err != nil {
		return nil, errors.Join(fmt.Errorf("create the tables: %w", err), w.Close())
	}
	return w, nil
}

// slowCommits gives faults and competing inputs time to arrive during a commit in PostgreSQL.
const slowCommits = `
CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.03); RETURN NULL; END';
CREATE CONSTRAINT TRIGGER delay AFTER INSERT ON effects INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION delay();`

func createEffects(ctx context.Context, db *sql.DB, schema string) error {
	_, err := db.ExecContext(ctx, schema)
	return errors.Join(err, worksql.CreateTables(ctx, db))
}

// Start starts all processes. Until load is done, jobs are submitted and the workers suffer faults.
func (w *Workflows) Start(load context.Context) {
	for _, in := range w.languages {
		w.startLanguage(load, in)
	}
}

func (w *Workflows) startLanguage(load context.Context, in language) {
	client, _ := w.newProgram(load, in, "client", 1)
	w.clients.run(func(ctx context.Context) error { return w.runClient(ctx, load, client) })
	for number := range workersPerLanguage {
		worker, network := w.newProgram(load, in, "worker", number+1)
		if in.usesGRPC {
			network = nil
		}
		// Jobs move between the workers, so the checker compares resumed workflows with replayed ones.
		worker.env = append(worker.env, fmt.Sprint("KEEP_IN_MEMORY=", number > 0))
		spacing := 12 * (number + 1) // or all workers would be restarting at once
		w.workers.run(func(ctx context.Context) error {
			return w.supervise(ctx, load, worker, func(p *process) syscall.Signal { return w.harm(load, p, network, spacing) })
		})
	}
}

// harm partitions a worker that has a gateway, pauses it, and then kills it or shuts it down.
func (w *Workflows) harm(load context.Context, p *process, network *gateway, spacing int) syscall.Signal {
	w.awaitGenerations(load, spacing)
	if network != nil {
		w.partition(load, p, network, "AdvanceJobs")
	}
	w.awaitGenerations(load, spacing)
	p.pause(load, w.between(leaseTTL/2, 2*leaseTTL))
	w.awaitGenerations(load, spacing)
	if w.draw(3) == 0 || load.Err() != nil {
		return syscall.SIGTERM
	}
	_ = p.end(syscall.SIGKILL) // supervise gets the same error
	w.reach(p.life.Worker, "worker killed")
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

// languageOf returns the language with which the name of a process or job begins.
func languageOf(name string) string {
	prefix, _, _ := strings.Cut(name, "-")
	return prefix
}

func goalOf(subject, event string) string { return event + " in " + languageOf(subject) }

// reach counts an event of a process or job.
func (w *Workflows) reach(subject, event string) {
	goal := goalOf(subject, event)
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
	resumed := report.Resumed()
	if resumed {
		// Such an attempt does not report that it has begun.
		w.update(func() { w.latest[report.Job] = max(w.latest[report.Job], report.Token) })
		w.reach(report.Job, "resumed from memory")
	}
	event := fmt.Sprint(report.Type, " ", report.Kind)
	if _, replayed := w.counted.LoadOrStore([3]string{event, report.Job, report.Call}, true); !replayed {
		w.reach(report.Job, event)
	} else if !resumed && report.Type == history.ReportReceived {
		w.reach(report.Job, "replayed")
	}
}

// runClient runs a client until ctx is done, and gives it jobs until load is done.
func (w *Workflows) runClient(ctx, load context.Context, client program) error {
	p, err := w.start(client, 0)
	if err != nil {
		return err
	}
	var lanes sync.WaitGroup
	failures := make([]error, workflowsPerClient)
	for lane := range workflowsPerClient {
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
	id := fmt.Sprint(languageOf(client.life.Worker), "-", seed)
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
		w.reach(id, state)
		if continues > 0 {
			w.reach(id, state+" after a continue")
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
	generation, err := workflows.ReadGeneration(ctx, w.Admin, id)
	if err != nil {
		return err
	}
	w.update(func() { w.seen.Generations = append(w.seen.Generations, generation) })
	return nil
}

// Finish waits for the jobs and their children, and records what the cluster and the databases hold.
func (w *Workflows) Finish(ctx context.Context) error {
	finishing, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	w.await(finishing, func() bool { return w.unfinished == 0 })
	if err := errors.Join(w.clients.stop(), w.awaitIdle(ctx, finishing)); err != nil {
		return err
	}
	// The shutdown of a worker might release a permit that has leaked.
	permits, err := w.countPermits(ctx)
	if err := errors.Join(err, w.workers.stop(), w.readRows(ctx, w.sqlite), w.readRows(ctx, w.database.pool)); err != nil {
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

func (w *Workflows) readRows(ctx context.Context, db *sql.DB) error {
	rows, err := workflows.ReadRows(ctx, db)
	w.seen.Rows = append(w.seen.Rows, rows...)
	return err
}

// Close stops all processes. The context that was passed to Start must be done.
func (w *Workflows) Close() error {
	err := errors.Join(w.clients.stop(), w.workers.stop(), w.sqlite.Close(), w.database.close())
	for _, network := range w.gateways {
		network.close()
	}
	return err
}
