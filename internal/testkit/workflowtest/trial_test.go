package workflowtest

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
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

const (
	jobID, jobKind = "job", "generated"
	week           = 7 * 24 * time.Hour
	// longestGeneration is far more than any program needs.
	longestGeneration = 10 * time.Minute
)

// failureRates has an element for each generation of the job.
var failureRates = []float64{0.6, 0.5, 0.1}

// plan has the faults of a trial, by the numbers of the points at which they strike.
type plan map[int]fault

// trial runs one job, which gets signals, may be canceled, and is continued twice.
type trial struct {
	*oracle
	seed            uint64
	program         Program
	plan            plan
	reruns          bool
	undoes          bool
	keeps           bool
	plain, cleansUp bool
	registry        *memory.Registry
	generation      int
	lastValue       atomic.Int64
	goroutines      sync.WaitGroup
	// serving is done when the workers have to stop.
	serving     context.Context
	stopServing context.CancelFunc

	// The oracle's lock guards the rest.
	points  int
	randoms map[string]*rand.Rand
	// ownFailures has the ways in which the own code of a plain job has failed.
	ownFailures set[string]
}

// play returns how many points the trial has reached, and its first violation.
func (s selection) play(t *testing.T, seed uint64, faults plan, seen counts) (points int, err error) {
	depth := 2 // crashing a program at every point costs the square of its size
	if seed%4 == 0 {
		depth = 3
	}
	r := &trial{oracle: newOracle(seen), seed: seed, program: Generate(seed, depth), plan: faults, keeps: s.keeps, randoms: make(map[string]*rand.Rand)}
	r.plain, r.cleansUp, r.ownFailures = s.plain, s.cleansUp, set[string]{}
	if s.reruns || s.undoes {
		r.reruns, r.undoes = s.reruns, s.undoes
		r.program.Shares = false // a shared counter would give the kept results to other calls
	}
	if s.keeps {
		r.program.body = r.program.body.withSuspensions()
	}
	seen["trials"]++
	defer func() {
		deadlock := recover()
		r.locked(func() { r.expect(deadlock == nil, "a goroutine was left", deadlock) })
		if r.problem != "" {
			err = fmt.Errorf("%s\nseed %d, faults %v, generation %d: %v\n%s", r.problem, seed, faults, r.generation, r.program, r.evidence)
		}
	}()
	synctest.Test(t, func(t *testing.T) { r.drive(t.Context()) })
	return r.points, nil
}

// draw returns a number below n. Each purpose has its own sequence, so that the order of goroutines matters little.
func (r *trial) draw(purpose string, n int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.randoms[purpose] == nil {
		r.randoms[purpose] = rand.New(rand.NewPCG(r.seed, uint64(crc32.ChecksumIEEE([]byte(purpose)))))
	}
	return r.randoms[purpose].IntN(n)
}

func (r *trial) chance(purpose string, probability float64) bool {
	return float64(r.draw(purpose, 1000)) < 1000*probability
}

func (r *trial) delay(purpose string, choicesMs ...time.Duration) time.Duration {
	return choicesMs[r.draw(purpose, len(choicesMs))] * time.Millisecond
}

// check reports an error, unless it is one of those that are expected.
func (r *trial) check(err error, expected ...error) {
	for _, other := range append(expected, nil) {
		if errors.Is(err, other) {
			return
		}
	}
	r.locked(func() { r.expect(false, "a call has failed", err) })
}

func (r *trial) drive(ctx context.Context) {
	r.registry = memory.New()
	r.machine = machineOf(ctx, r.registry)
	r.check(r.registry.SetLimit(ctx, registry.LimitTarget{Key: LimitKey}, registry.Limit{Running: new(uint64(1))}))
	options := append(Retries(), work.ID(jobID))
	if r.cleansUp {
		options = append(options, work.CleanupTimeout(time.Hour))
	}
	_, err := work.Submit(ctx, r.registry, jobKind, 0, options...)
	r.check(err)
	defer r.stopWorkers()
	for {
		r.runGeneration(ctx)
		isLast := r.state() == registry.StateCompleted || r.generation == len(failureRates)-1
		if r.problem != "" || isLast || r.hasHadItsOnlyFault() || !r.repair(ctx) {
			return
		}
		r.locked(func() {
			r.generation++
			r.counts[fmt.Sprint("continue ", r.generation)]++
		})
	}
}

// machineOf lets the oracle read the state without a request, which would advance the registry's clock.
func machineOf(ctx context.Context, r *memory.Registry) (machine *fsm.Machine) {
	decide.Through(r.Registry, func(log decide.Log) decide.Log {
		_, _ = log.Propose(ctx, func(records decide.Records) (fsm.Command, error) {
			machine = records.(*fsm.Machine)
			return fsm.Command{}, errNotProposed
		})
		return log
	})
	return machine
}

// hasHadItsOnlyFault saves time, since other trials strike the later generations. A cancellation is
// followed by one continue.
func (r *trial) hasHadItsOnlyFault() bool {
	for point, fault := range r.plan {
		return len(r.plan) == 1 && r.points > point && (fault != cancellation || r.canceledAt.IsZero())
	}
	return false
}

// runGeneration acts as the job's clients until the job has ended, and then lets time pass.
func (r *trial) runGeneration(ctx context.Context) {
	if r.generation == 0 || !r.keeps {
		r.startWorkers(ctx)
	}
	if r.chance("cancel", 0.25) {
		r.goroutines.Go(func() {
			time.Sleep(r.delay("cancel", 1, 15, 30, 60, 150, 400, 900))
			r.cancel()
		})
	}
	for began := time.Now(); !r.isOver(time.Since(began)); {
		if r.keeps {
			r.disturb(ctx)
		}
		r.sendInputs(ctx)
		time.Sleep(r.delay("inputs", 23, 97, 310, 900))
	}
	if r.keeps { // the repair has to find workflows of this generation in memory
		time.Sleep(30 * time.Second)
		synctest.Wait()
	} else {
		r.stopWorkers()
		time.Sleep(week)
	}
	if r.plain {
		r.locked(r.plainJobEnds)
	} else {
		r.locked(r.jobEnds)
	}
}

func (r *trial) startWorkers(ctx context.Context) {
	r.serving, r.stopServing = context.WithCancel(ctx)
	count := 1
	if r.keeps {
		count += r.draw("workers", 3)
	}
	for range count {
		r.startWorker()
	}
}

func (r *trial) stopWorkers() {
	r.stopServing()
	r.goroutines.Wait()
}

func (r *trial) cancel() {
	r.check(work.Cancel(context.Background(), r.registry, jobID, "stop"), registry.ErrTerminal)
	r.locked(r.noteCancellation)
}

func (r *trial) sendInputs(ctx context.Context) {
	var needsSignal bool
	var questions []journal.OpenQuestion
	r.locked(func() {
		questions = r.journal().OpenQuestions()
		unread := len(r.entries[journal.KindSignal]) - len(r.entries[journal.KindReceived])
		needsSignal = unread < min(2, len(r.entries[journal.KindListen]))
	})
	if needsSignal && r.chance("signal", 0.7) {
		r.check(work.Signal(ctx, r.registry, jobID, SignalName, r.lastValue.Add(1)), registry.ErrTerminal)
	}
	for _, question := range questions {
		if r.chance("answer", 0.7) {
			r.check(work.Answer(ctx, r.registry, jobID, question.Number, r.lastValue.Add(1)), registry.ErrTerminal, work.ErrQuestionClosed)
		}
	}
}

// repair tries the ways to continue the job, and reports whether the registry has accepted one.
func (r *trial) repair(ctx context.Context) bool {
	if r.undoes {
		return r.generation == 0 && r.finishUndo(ctx)
	}
	if r.reruns && r.rerun(ctx) {
		return true
	}
	for _, from := range r.startingPoints() {
		for _, includeOnce := range []bool{false, true} {
			how := registry.Continuation{From: from, IncludeOnce: includeOnce}
			_, err := r.registry.ContinueProcess(ctx, jobID, how)
			if needsForce(err) && from != "" { // these programs undo nothing
				how.Force = true
				_, err = r.registry.ContinueProcess(ctx, jobID, how)
			}
			if err == nil {
				r.jobContinues(how)
				return true
			}
			if !NeedsConsent(err) {
				r.check(err)
			}
		}
		r.counts["continue rejected"]++
	}
	return false
}

func (r *trial) startingPoints() (points []string) {
	if r.chance("repair", 0.85) {
		points = append(points, "")
	}
	// This reuses results by their paths, which a shared counter would give to other calls.
	if !r.program.Shares && r.chance("repair", 0.6) {
		points = append(points, journal.FromEnd)
	}
	var ended []string
	for _, event := range r.lastEvents() {
		if event.Type == Called && r.journal().Outcome(journal.Path(event.Path)) != nil && !r.changesKeptChild(event.Path) {
			ended = append(ended, event.Path)
		}
	}
	if len(ended) > 0 {
		points = append(points, ended[r.draw("repair", len(ended))])
	}
	return points
}

// changesKeptChild reports whether a cut at a call would keep a child that, since an earlier continue, is
// spawned only after that call. Shared variables can then change the child's input, which diverges. Spec 17.8.
func (r *trial) changesKeptChild(call string) bool {
	j, ended := r.journal(), false
	cut := j.Outcome(journal.Path(call)).Sequence
	return r.program.Shares && slices.ContainsFunc(r.lastEvents(), func(event Event) bool {
		ended = ended || event.Path == call && (event.Type == Received || event.Type == Failed)
		spawn := j.Start(journal.Path(event.Path))
		return ended && event.Type == Called && event.Kind == "child" && spawn != nil && spawn.Sequence < cut
	})
}
