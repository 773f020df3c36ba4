//go:build slow

package work_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

var (
	programSeed  = flag.Uint64("program-seed", 1, "the seed of the first generated handler; 0 picks one at random")
	programCount = flag.Uint64("programs", 8, "how many handlers each property test generates")
)

// A handler that uses steps, waits and branches returns what a plain interpreter computes, wherever
// the job is suspended or its worker dies.
func TestProperty_NamedCalls(t *testing.T) { checkPrograms(t, program{}) }

// It also holds with children and groups. Each child starts once, and a job that is canceled at any
// write cleans up and leaves nothing running.
func TestProperty_Trees(t *testing.T) {
	checkPrograms(t, program{trees: true})
}

func checkPrograms(t *testing.T, flavor program) {
	first := cmp.Or(*programSeed, 1+rand.Uint64N(1<<40))
	count := *programCount
	if testing.Short() { // as under the race detector, which makes each handler five times as slow
		count = min(count, 2)
	}
	for i := range count {
		t.Run(fmt.Sprint("seed=", first+i), func(t *testing.T) {
			p := generateProgram(first+i, flavor)
			defer func() {
				if t.Failed() {
					t.Logf("repeat with -program-seed=%d -programs=1:\n%v", first+i, p)
				}
			}()
			straight := runProgram(t, p, fault{})
			runProgram(t, p, fault{timerAt: everyPoint}).checkCacheHits(t)
			for _, point := range interpret(p, &straight.choices).points {
				runProgram(t, p, fault{timerAt: point})
				runProgram(t, p, fault{snoozeAt: point})
			}
			for write := 1; write <= straight.writes; write++ {
				runProgram(t, p, fault{dieBefore: write, keepsCache: write%2 == 0})
				runProgram(t, p, fault{dieAfter: write, keepsCache: write%2 == 1})
				if p.trees {
					runProgram(t, p, fault{cancelAfter: write})
					runProgram(t, p, fault{cancelAfter: write, dieAfter: write + 1 + write%9, keepsCache: write%2 == 0})
				}
			}
		})
	}
}

// fault is what disturbs one run of a program.
type fault struct {
	// timerAt is a point with an extra timer, and snoozeAt one that returns Snooze the first time.
	timerAt, snoozeAt string
	// dieBefore, dieAfter and cancelAfter number the worker's writes from 1.
	dieBefore, dieAfter, cancelAfter int
	// keepsCache gives the next worker the journal cache of the dead one. That is like a worker whose
	// attempt has lost its lease and the response to a write, and runs on beside the next attempt.
	keepsCache bool
}

const (
	everyPoint = "*"
	programJob = "program"
)

// experiment is one run of a program as a job. It is the world outside the workers, and it learns
// what is recorded by watching their writes.
type experiment struct {
	*program
	fault
	registry *memory.Registry
	// ctx ends when the job has finished. goroutines has all that must return after that.
	ctx        context.Context
	goroutines sync.WaitGroup

	mu       sync.Mutex
	problems []string
	// history has the writes and the workers' logs.
	history       strings.Builder
	writes        int
	died, snoozed bool
	// recorded has the calls with a stored outcome, and retries counts each step's stored failures.
	recorded          map[string]bool
	retries, verdicts map[string]int
	choices
	family
	// firstSeen has the facts that must never change.
	firstSeen map[string]string
	// attempts is the job's count, and fullReads how often a worker has read its first event.
	attempts  uint64
	fullReads atomic.Uint64
}

// checkCacheHits makes sure that the replays of a run without deaths come from the journal cache. The
// first event may be read by the first attempt, by the second, and by the third as the cached end.
func (e *experiment) checkCacheHits(t *testing.T) {
	if reads := e.fullReads.Load(); reads > 3 {
		t.Errorf("%d attempts read the journal from its start %d times", e.attempts, reads)
	}
}

// observedRegistry counts the full reads of an experiment's journal.
type observedRegistry struct {
	*memory.Registry
	e *experiment
}

func (r observedRegistry) EventsAfter(ctx context.Context, id string, after uint64, request registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	page, err := r.Registry.EventsAfter(ctx, id, after, request)
	if after == 0 && len(page.Items) > 0 {
		r.e.fullReads.Add(1)
	}
	return page, err
}

// runProgram runs a program with a fault, and stops the test if a property does not hold.
func runProgram(t *testing.T, p *program, f fault) *experiment {
	e := &experiment{
		program: p, fault: f, recorded: map[string]bool{}, retries: map[string]int{}, verdicts: map[string]int{},
		choices: choices{map[string]int{}, map[string][]string{}}, firstSeen: map[string]string{},
		family: family{starts: map[string]int{}},
	}
	var result string
	var job work.Job
	synctest.Test(t, func(t *testing.T) {
		var stop context.CancelFunc
		e.ctx, stop = context.WithTimeout(t.Context(), 30*time.Minute)
		defer func() {
			stop()
			e.goroutines.Wait()
			synctest.Wait()
		}()
		e.registry = memory.New()
		_, err := work.Submit(e.ctx, e.registry, programJob, nil, work.ID(programJob), work.Attempts(3), work.Backoff(time.Millisecond, time.Millisecond),
			work.CleanupTimeout(time.Duration(min(1, f.cancelAfter))*10*time.Minute))
		check(t, err)
		e.goroutines.Go(e.sendSignals)
		synctest.Wait()
		e.goroutines.Go(e.runWorkers)
		if p.trees {
			e.goroutines.Go(e.runChildren)
		}
		result, err = work.Await[string](e.ctx, e.registry, programJob)
		if failed, ok := errors.AsType[*work.Failure](err); ok {
			result = fmt.Sprintf("job failed: %s: %s", failed.Code, failed.Message)
		} else if err != nil {
			result = "job did not finish: " + err.Error()
		}
		job, err = work.Status(t.Context(), e.registry, programJob)
		check(t, err)
		if p.trees {
			e.collectChildren(t)
		}
	})
	e.attempts = job.Runs.Attempts
	e.checkChildren(job)
	if job.State == registry.StateCancelled {
		e.checkCleanup()
	} else {
		e.compare(result, job.Runs)
	}
	if len(e.problems) > 0 {
		t.Fatalf("with %+v:\n%s\nhistory:\n%s", f, strings.Join(e.problems, "\n"), &e.history)
	}
	return e
}

func (e *experiment) compare(result string, runs registry.ProcessRuns) {
	want := interpret(e.program, &e.choices)
	e.compareChildren(want.children)
	if result != want.result {
		e.problemf("wrong result:\n got %s\nwant %s", result, want.result)
	}
	if runs.Failures > 1 || runs.Failures == 1 && !e.died {
		e.problemf("the job has %d failures, the last of them %+v", runs.Failures, runs.LastFailure)
	}
	if len(runs.FailingSteps) > 0 {
		e.problemf("the finished job has failing steps: %+v", runs.FailingSteps)
	}
	for _, warning := range runs.Warnings {
		// A program may get more signals than it takes, because their number is an upper bound.
		unread := len(e.signals) > 0 && (strings.HasPrefix(warning, "the job completed without reading") || strings.HasPrefix(warning, "the job failed with unread"))
		if !strings.HasPrefix(warning, "skipped") && !unread {
			e.problemf("the job has a warning: %s", warning)
		}
	}
	paths := maps.Clone(want.verdicts)
	maps.Copy(paths, e.verdicts)
	for path := range paths {
		// A death repeats the run that was in flight.
		if got, want := e.verdicts[path], want.verdicts[path]; got != want && !(e.died && want > 0 && got == want+1) {
			e.problemf("step %s ran to its end %d times, want %d", path, got, want)
		}
	}
}

// problemf and constant expect the lock to be held while the job runs.
func (e *experiment) problemf(format string, args ...any) {
	e.problems = append(e.problems, fmt.Sprintf(format, args...))
}

// constant checks that a fact has the value that it had the first time.
func (e *experiment) constant(fact string, value any) {
	text := fmt.Sprint(value)
	if first, seen := e.firstSeen[fact]; !seen {
		e.firstSeen[fact] = text
	} else if first != text {
		e.problemf("%s was %s, and is now %s", fact, first, text)
	}
}

// sendSignals ignores errors, because the job may finish without taking every signal.
func (e *experiment) sendSignals() {
	for i, more := 1, true; more && sleepUnlessDone(e.ctx, e.signalGap); i++ {
		more = false
		for name, count := range e.signals {
			if i > count {
				continue
			}
			more = true
			if e.garbled && i%2 == 1 {
				_ = work.Signal(e.ctx, e.registry, programJob, name, i)
			}
			_ = work.Signal(e.ctx, e.registry, programJob, name, fmt.Sprint(name, "#", i))
		}
	}
}

// runWorkers starts a worker, and another one if that dies.
func (e *experiment) runWorkers() {
	var previous *work.Worker
	for e.ctx.Err() == nil {
		m := &mortal{e: e}
		m.ctx, m.kill = context.WithCancel(e.ctx)
		view := *e.registry
		view.Registry = decide.Through(view.Registry, func(log decide.Log) decide.Log { m.Log = log; return m })
		slots := 1
		if e.spareSlot {
			slots++
		}
		w := work.NewWorker(observedRegistry{&view, e}, work.WithConcurrency(slots), work.WithLeaseTTL(3*time.Second), work.WithSweepInterval(time.Hour),
			work.WithLogger(slog.New(slog.NewTextHandler(m, nil))))
		if e.keepsCache && previous != nil {
			w.TakeOverJournalCache(previous)
		}
		previous = w
		work.Handle(w, programJob, func(ctx context.Context, run *work.Run, _ any) (string, error) {
			e.goroutines.Add(1)
			defer e.goroutines.Done()
			x := execution{mortal: m, run: run}
			trace, err := x.function(ctx, position{}, e.ops)
			return trace, cmp.Or(x.cleanUp(ctx, trace, err), err)
		})
		e.goroutines.Go(func() {
			if err := w.Run(m.ctx); m.ctx.Err() == nil {
				m.ifAlive(func() { e.problemf("the worker stopped: %v", err) })
			}
		})
		<-m.ctx.Done()
	}
}

// mortal is the log of a worker that can die. Its goroutines cannot be killed, but from then on their
// calls fail and the experiment ignores what they do.
type mortal struct {
	decide.Log
	e    *experiment
	ctx  context.Context
	kill context.CancelFunc
	// proposing keeps a write and its observation together.
	proposing sync.Mutex
	dead      bool // guarded by e.mu
}

var errWorkerDied error = registry.Errorf(registry.CodePermissionDenied, registry.Fields{}, "the worker has died")

// ifAlive calls f with the experiment's lock, unless the worker is dead.
func (m *mortal) ifAlive(f func()) error {
	m.e.mu.Lock()
	defer m.e.mu.Unlock()
	if !m.dead {
		f()
	}
	if m.dead {
		return errWorkerDied
	}
	return nil
}

func (m *mortal) dieIf(now bool) {
	if now && !m.e.died {
		m.dead, m.e.died = true, true
		m.e.history.WriteString("the worker dies\n")
		m.kill()
	}
}

func (m *mortal) Write(line []byte) (int, error) {
	return len(line), m.ifAlive(func() { m.e.history.Write(line) })
}

func (m *mortal) Read(ctx context.Context, read func(fsm.View)) error {
	if err := m.ifAlive(func() {}); err != nil {
		return err
	}
	return m.Log.Read(ctx, read)
}

func (m *mortal) Propose(ctx context.Context, decision decide.Decision) (fsm.Result, error) {
	m.proposing.Lock()
	defer m.proposing.Unlock()
	var write fsm.Command
	result, err := m.Log.Propose(ctx, func(records decide.Records) (c fsm.Command, err error) {
		if c, err = decision(records); err != nil {
			return c, err
		}
		if _, renewal := c.Body.(*fsm.RenewProcessLease); !renewal {
			write = c
		}
		return c, m.ifAlive(func() { m.dieIf(write.Body != nil && m.e.writes+1 == m.e.dieBefore) })
	})
	if err != nil || result.Refusal != nil || write.Body == nil {
		return result, err
	}
	return result, m.ifAlive(func() {
		m.e.observe(write)
		m.dieIf(m.e.writes == m.e.dieAfter)
	})
}

// observe takes note of a stored write.
func (e *experiment) observe(write fsm.Command) {
	e.writes++
	if e.writes == e.cancelAfter {
		e.goroutines.Go(e.cancel)
	}
	fmt.Fprintf(&e.history, "%s write %d: ", time.Now().Format("04:05.000"), e.writes)
	e.observeCommand(write)
}

func (e *experiment) observeCommand(write fsm.Command) {
	if batch, ok := write.Body.(*fsm.Batch); ok {
		for _, command := range batch.Commands() {
			e.observeCommand(command)
		}
		return
	}
	event, ok := write.Body.(*fsm.AppendEvent)
	if !ok || event.Replay == nil {
		fmt.Fprintf(&e.history, "%T\n", write.Body)
		return
	}
	fmt.Fprintf(&e.history, "%s %s\n", event.Replay.Key, event.Payload)
	entry := journal.Parse(&registry.ProcessEvent{EventType: event.EventType, Payload: event.Payload, ReplayKey: event.Replay.Key})
	switch entry.Kind {
	case journal.KindResult, journal.KindFailure:
		e.recorded[entry.Name] = true
	case journal.KindRetry:
		if entry.Error != nil {
			e.retries[entry.Name]++
		}
	}
}
