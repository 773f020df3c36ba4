package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/worker"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// workerCount is how many workers come and go.
const workerCount = 3

// Workers are programs with a worker of package work. They are stopped, killed and
// paused while there is load, so that at times there is none. Their jobs do all that
// a handler can, and there is a schedule. Calls of the workers are not in the
// history, but what came of them: see history.Work.
type Workers struct {
	// Quota is the nodes' state quota. If it is set before Run, the state is filled repeatedly.
	Quota uint64
	// ExpiresTrees, if it is set before Run, leaves the trees that are not pruned to retention rules.
	ExpiresTrees bool
	// CurrentAddrs, if it is set before Run, replaces the initial addresses for each worker that starts.
	CurrentAddrs func() []string
	// belowQuota is locked during each fill.
	belowQuota sync.Mutex
	quotaSeen  quotaSituations

	recorder *history.Recorder
	// program is how to start a worker, with options for all of them.
	program []string
	options worker.Options
	began   time.Time
	// outside is the client of all who submit, signal and answer, people those who
	// do the latter two.
	outside *client.Client
	people  sync.WaitGroup
	// patient repeats a write for longer than any fault lasts.
	patient *client.Client
	// sessionless has no client session, so only their IDs make its submissions idempotent.
	sessionless *client.Client

	// paused is the pause of the schedule that may be going on.
	paused *history.Pause
	// idlePaused tells that the cluster has acked the pause of worker.Idle.
	idlePaused   bool
	trees        []*tree
	meteredTrees []*meteredTree
	// treeStartNs is about when the latest attempt at a job in a tree began.
	treeStartNs atomic.Int64

	mu      sync.Mutex
	random  *rand.Rand
	plans   map[string]history.Plan
	signals int
	// submitted are the jobs that the cluster has acknowledged.
	submitted []string
}

// NewWorkers returns workers that do not work yet. They run a program that calls
// worker.Run, with options for all of them.
func NewWorkers(recorder *history.Recorder, outside, patient, sessionless *client.Client, program []string, options worker.Options) *Workers {
	options.Began, options.Outages = recorder.Began(), true
	return &Workers{
		recorder: recorder, program: program, options: options, began: time.Now(), outside: outside, patient: patient, sessionless: sessionless,
		random: rand.New(rand.NewPCG(options.Seed, 3000)), plans: make(map[string]history.Plan),
	}
}

// draw is a random number below n.
func (ws *Workers) draw(n int) int {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return ws.random.IntN(n)
}

func (ws *Workers) rest(ctx context.Context, least, most time.Duration) {
	select {
	case <-time.After(least + time.Duration(ws.draw(int(most-least)))):
	case <-ctx.Done():
	}
}

// Run submits jobs and has workers do them until the load ends. The error says why
// that could not go on.
func (ws *Workers) Run(load context.Context) error {
	var working sync.WaitGroup
	failures := make([]error, workerCount+3)
	for i := range workerCount {
		working.Go(func() { failures[i] = ws.runSlot(load, i) })
	}
	working.Go(func() { failures[workerCount] = ws.submit(load) })
	if ws.Quota > 0 {
		working.Go(func() { failures[workerCount+1] = ws.fill(load) })
	} else {
		// Metered trees are never pruned, so they would move the state between the levels of a fill.
		working.Go(func() { ws.meter(load) })
	}
	working.Go(func() { failures[workerCount+2] = ws.submitWithKeys(load) })
	working.Go(func() { ws.operate(load) })
	working.Go(func() { ws.runCallers(load) })
	working.Go(func() { ws.repair(load) })
	working.Go(func() { ws.growTrees(load) })
	working.Wait()
	ws.people.Wait()
	return errors.Join(failures...)
}

// runSlot runs one worker after another until the load ends.
func (ws *Workers) runSlot(load context.Context, slot int) (err error) {
	for n := 0; load.Err() == nil && err == nil; n++ {
		err = ws.live(load, fmt.Sprintf("worker%d.%d", slot+1, n), slot == 0 && n == 0, slot == 0 && n == 1 && ws.options.Locks)
		ws.rest(load, 0, time.Second)
	}
	return err
}

// live is the life of one worker, which is over early if the load ends. The worker is paused while
// it holds a lease if asHolder is set, and while it is in the queue of a lock if asWaiter is: by chance
// alone, many runs would have no such pause.
func (ws *Workers) live(load context.Context, name string, asHolder, asWaiter bool) error {
	p, err := ws.start(name, 6)
	if err != nil {
		return err
	}
	paused, cue := asHolder || asWaiter, p.holding
	if asWaiter {
		cue = p.queued
	}
	if paused {
		select {
		case <-cue:
		case <-p.told:
		case <-load.Done():
		}
	} else if ws.Quota > 0 {
		ws.rest(load, time.Second, 9*time.Second) // long enough to see a result wait and be stored
	} else if ws.options.Locks {
		ws.rest(load, time.Second, 7*time.Second) // each kill or pause can block a lock for its TTL
	} else {
		ws.rest(load, 300*time.Millisecond, 3*time.Second)
	}
	switch fate := ws.draw(6); {
	case fate < 2 && !paused:
		return p.end(syscall.SIGKILL)
	case fate == 2 || paused:
		// Its leases may run out, and its handlers go on all the same.
		p.life.Lost, p.life.PausedNs = true, ws.recorder.NowNs()
		err := p.command.Process.Signal(localcluster.PauseSignal)
		ws.rest(load, worker.LeaseTTL/2, 2*worker.LeaseTTL)
		p.life.ResumedNs = ws.recorder.NowNs()
		err = errors.Join(err, p.command.Process.Signal(localcluster.ResumeSignal))
		ws.rest(load, 100*time.Millisecond, time.Second)
		return errors.Join(err, p.end(syscall.SIGTERM))
	}
	return p.end(syscall.SIGTERM)
}

// endFaults ends the outages, and replaces the clients that were closed with the load.
func (ws *Workers) endFaults() {
	ws.options.Outages, ws.patient, ws.sessionless = false, ws.outside, ws.outside
}

// Finish has a last worker do what is left, and notes what became of all jobs.
// The context bounds the work, and not the notes.
func (ws *Workers) Finish(ctx context.Context) error {
	for _, id := range ws.submitted {
		ws.people.Go(func() { ws.signal(ctx, id) }) // many have ended
	}
	ws.endFaults()
	last, err := ws.start("last worker", 16)
	if err != nil {
		return err
	}
	trees := make(chan error)
	go func(ctx context.Context) { trees <- ws.finishTrees(ctx) }(ctx)
	var metered sync.WaitGroup
	metered.Go(func() { ws.finishMeteredTrees(ctx) })
	jobs, listErr := ws.scheduledJobs(ctx)
	for _, id := range ws.submitted {
		jobs = append(jobs, history.Job{ID: id})
	}
	awaitJobs := func() {
		for _, j := range jobs {
			_, _ = work.Await[any](ctx, ws.outside, j.ID)
		}
	}
	awaitJobs() // so that no job fails by the outage behind the last bulk
	ws.finishRepair(ctx)
	awaitJobs()
	children := ws.children()
	for _, id := range children {
		// It may not be there, or wait for ever.
		untilAnswered(ctx, func() error {
			record, err := ws.outside.GetProcess(ctx, id)
			if err == nil && record.Runs.NotBeforeMs > uint64(time.Now().Add(time.Hour).UnixMilli()) {
				err = work.Cancel(ctx, ws.outside, id, "the run is over")
			}
			return err
		})
		_, _ = work.Await[any](ctx, ws.outside, id)
	}
	metered.Wait()
	ctx = context.WithoutCancel(ctx)
	err = errors.Join(listErr, <-trees, last.end(syscall.SIGTERM), ws.recordMeteredTrees(ctx))
	ws.people.Wait()
	for _, j := range jobs {
		err = errors.Join(err, ws.look(ctx, &j))
		ws.recorder.Job(j)
	}
	for _, id := range children {
		child := history.Job{ID: id}
		err = errors.Join(err, ws.look(ctx, &child))
		if child.Record != nil {
			ws.recorder.Job(child)
		}
	}
	return err
}

// children are the jobs that others may have submitted.
func (ws *Workers) children() (ids []string) {
	for _, id := range ws.submitted {
		for i, act := range ws.plan(id).Acts {
			if act == history.Children || act == history.PutOff {
				ids = append(ids, history.ChildrenOf(id, i)...)
			}
		}
	}
	return ids
}

// look reads how a job is; one that is not there keeps no record.
func (ws *Workers) look(ctx context.Context, j *history.Job) error {
	record, err := ws.outside.GetProcess(ctx, j.ID)
	if errors.Is(err, registry.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	j.Record = &record
	for event, err := range registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return ws.outside.EventsAfter(ctx, j.ID, 0, page)
	}) {
		if err != nil {
			return err
		}
		j.Events = append(j.Events, event)
	}
	return nil
}
