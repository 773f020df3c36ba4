package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	// submitInterval is the mean time between submissions. With children and scheduled jobs, an hour
	// has about 1,130 jobs.
	submitInterval = 4300 * time.Millisecond
	// finishLimit is how long jobs have to finish after the last fault.
	finishLimit = 10 * time.Minute
)

// ledger submits jobs, records what their handlers do, and checks it.
type ledger struct {
	*simulation
	producer *client.Client
	awaiting sync.WaitGroup

	mu      sync.Mutex
	lastRun int
	steps   map[stepID]*stepHistory
	// unfinished has the submitted jobs whose result has not arrived, and finished the others.
	unfinished map[string]plan
	finished   map[string]work.Job
}

type stepID struct{ job, name string }

// stepHistory is what happened to one step in all attempts.
type stepHistory struct {
	runs []stepRun
	// recorded is the result that a handler got, or 0.
	recorded int
}

// stepRun is one run of a step's function, under the lease with a fencing token.
type stepRun struct {
	result int
	token  uint64
}

func newLedger(s *simulation) *ledger {
	return &ledger{simulation: s, steps: make(map[stepID]*stepHistory), unfinished: make(map[string]plan), finished: make(map[string]work.Job)}
}

// start starts the workers, and submits jobs until ctx is done.
func (l *ledger) start(ctx context.Context, running *sync.WaitGroup) {
	l.producer = l.dial(l.network.Attach(producerHost))
	l.setRetention(ctx)
	for _, host := range workerHosts {
		w := &worker{host: clientHost(host)}
		l.workers = append(l.workers, w)
		l.startWorker(w)
	}
	random := rand.New(rand.NewPCG(l.Seed, 1))
	running.Go(func() {
		for i := 1; retry.Sleep(ctx, between(random, 0, 2*submitInterval)); i++ {
			id, p := fmt.Sprint("job-", i), drawPlan(random)
			l.awaiting.Go(func() { l.submit(id, p) })
		}
	})
}

// submit submits a job and checks its result.
func (l *ledger) submit(id string, p plan) {
	l.mu.Lock()
	l.unfinished[id] = p
	l.mu.Unlock()
	l.insist("submit "+id, func() error {
		_, err := work.Submit(l.ctx, l.producer, jobKind, p, work.ID(id), work.Backoff(time.Second, 10*time.Second))
		return err
	})
	if p.Signal {
		retry.Sleep(l.ctx, rand.N(time.Minute))
		l.insist("signal "+id, func() error {
			err := work.Signal(l.ctx, l.producer, id, signalName, "now")
			if errors.Is(err, registry.ErrTerminal) {
				return nil // an earlier try has arrived
			}
			return err
		})
	}
	var result int
	l.insist("await "+id, func() (err error) {
		result, err = work.Await[int](l.ctx, l.producer, id)
		if failure, ok := errors.AsType[*work.Failure](err); ok && p.Fails && failure.Code == plannedFailure {
			return nil
		}
		return err
	})
	var job work.Job
	l.insist("read "+id, func() (err error) {
		job, err = work.Status(l.ctx, l.producer, id)
		return err
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.unfinished, id)
	l.finished[id] = job
	if last := l.history(id, lastStep); job.State == registry.StateCompleted && result != last.recorded {
		l.violated("%s has the result %d, but its last step has %+v", id, result, *last)
	}
}

// history returns the history of a step. l.mu must be held.
func (l *ledger) history(job, name string) *stepHistory {
	id := stepID{job, name}
	if l.steps[id] == nil {
		l.steps[id] = new(stepHistory)
	}
	return l.steps[id]
}

// stepBegan records a run of a step's function, and returns its result.
func (l *ledger) stepBegan(run *work.Run, name string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastRun++
	h := l.history(run.ID(), name)
	if len(h.runs) > 0 && h.runs[len(h.runs)-1].token != run.Lease().Lease().FencingToken {
		l.count("step-rerun")
	}
	h.runs = append(h.runs, stepRun{result: l.lastRun, token: run.Lease().Lease().FencingToken})
	l.checkStep(run.ID(), name, h)
	return l.lastRun
}

// stepReturned records a result that a handler got.
func (l *ledger) stepReturned(run *work.Run, name string, result int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.history(run.ID(), name)
	if h.recorded != 0 && h.recorded != result {
		l.violated("step %q of %s has returned both %d and %d", name, run.ID(), h.recorded, result)
	}
	h.recorded = result
	l.checkStep(run.ID(), name, h)
}

// checkStep checks that a recorded result comes from the step's last run. Runs are ordered by their
// fencing tokens, because a handler that has lost its lease may still run a step.
func (l *ledger) checkStep(job, name string, h *stepHistory) {
	if h.recorded == 0 {
		return
	}
	i := slices.IndexFunc(h.runs, func(r stepRun) bool { return r.result == h.recorded })
	if i < 0 {
		l.violated("step %q of %s has a result that no run produced: %+v", name, job, *h)
		return
	}
	for j, r := range h.runs {
		if r.token > h.runs[i].token || r.token == h.runs[i].token && j > i {
			l.violated("step %q of %s ran again after it was recorded: %+v", name, job, *h)
		}
	}
}

// list returns all jobs that the cluster has.
func (l *ledger) list() (jobs []work.Job) {
	l.insist("list the jobs", func() error {
		jobs = nil
		for job, err := range work.List(l.ctx, l.producer, registry.ProcessListFilter{Status: registry.StatusAny}) {
			if err != nil {
				return err
			}
			if job.Kind == jobKind {
				jobs = append(jobs, job)
			}
		}
		return nil
	})
	return jobs
}

// checkEnd checks that every job finishes after the last fault, and that every tick of the schedule
// had a job. A second job for a tick would have run a recorded step again.
func (l *ledger) checkEnd() {
	end := time.Now()
	var pending []string
	drained := l.await(finishLimit, func() bool {
		pending = l.pending(end)
		return len(pending) == 0
	})
	if !drained {
		l.abort("jobs do not finish: %v", pending)
	}
	l.awaiting.Wait()
	// The schedule's latest jobs may still be running.
	for _, job := range l.list() {
		if job.State != registry.StateCompleted && job.Code != plannedFailure && job.SubmittedAt.Before(end.Add(-finishLimit)) {
			l.abort("%s is %s", job.ID, job.State)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, h := range l.steps {
		if id.name == lastStep && h.recorded != 0 {
			l.count("job")
		}
	}
}

// pending returns the jobs that were submitted or due before end, and have not finished.
func (l *ledger) pending(end time.Time) (jobs []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, p := range l.unfinished {
		jobs = append(jobs, fmt.Sprintf("%s %+v", id, p))
	}
	// The workers declare the schedule within the first interval.
	for tick := l.trace.began.Truncate(tickInterval).Add(2 * tickInterval); tick.Before(end); tick = tick.Add(tickInterval) {
		if id := cron.JobID(scheduleName, tick); l.history(id, lastStep).recorded == 0 {
			jobs = append(jobs, id)
		}
	}
	return jobs
}
