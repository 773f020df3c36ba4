package simtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/jepsen/check"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
	"github.com/holdfast-registry/holdfast/registry"
)

// Options describe a run.
type Options struct {
	Seed uint64
	// Duration is for how much simulated time jobs are submitted and faults injected.
	Duration time.Duration
	// Faults restricts the run to the faults of these names, and shortens the pauses between them.
	Faults []string
}

// Result is the outcome of a run.
type Result struct {
	// Violations is empty if all checks passed. A run stops soon after the first one.
	Violations []string
	// Counts says how often things happened, such as "jobs" and "faults".
	Counts map[string]int
	// Trace has the faults and the log lines of the nodes.
	Trace string
}

// simulation is the state of a run.
type simulation struct {
	Options
	dir        string
	network    *simnet.Network
	messages   interceptors
	invariants invariants
	trace      trace
	recorder   *history.Recorder
	jobs       *ledger
	// ctx is canceled at the first violation, or at the end of the run.
	ctx        context.Context
	cancel     context.CancelFunc
	background sync.WaitGroup
	// faulty is set from the beginning of a fault until the cluster has recovered.
	faulty atomic.Bool

	// Only the goroutine that injects faults uses these.
	random                     *rand.Rand
	members                    []*member
	workers                    []*worker
	operator                   *workload.Client
	lastID, lastDir, lastFault int
	lastWrite                  int
	// spareLeader is set while faults must not depose the leader.
	spareLeader bool

	mu     sync.Mutex
	result Result
}

// Run performs one run.
func Run(t *testing.T, options Options) Result {
	s := &simulation{
		Options: options, random: rand.New(rand.NewPCG(options.Seed, 0)), result: Result{Counts: make(map[string]int)},
		invariants: invariants{leaders: make(map[uint64]string), installs: make(map[installation]int)},
	}
	dir, err := os.MkdirTemp("", "simulation-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	s.dir = dir
	inBubble(t, func() {
		// abort exits this goroutine.
		var main sync.WaitGroup
		main.Go(s.run)
		main.Wait()
	})
	result := s.result
	result.Trace = s.trace.String()
	// Goroutines that Raft has leaked would retain the whole run.
	*s = simulation{}
	return result
}

// frozenAfter is the real time after which a simulated clock that has not advanced is reported.
const frozenAfter = 3 * time.Minute

// inBubble calls f in simulated time.
func inBubble(t *testing.T, f func()) {
	var seconds atomic.Int64
	finished := make(chan struct{})
	defer close(finished)
	go watchClock(&seconds, finished)

	simtime.Test(t, func(t *testing.T) {
		go func() {
			for retry.Sleep(t.Context(), time.Second) {
				seconds.Add(1)
			}
		}()
		f()
		// Let the timeouts of abandoned calls expire.
		time.Sleep(5 * time.Minute)
	})
}

// watchClock runs outside the bubble, and panics with all stacks if simulated time stops.
func watchClock(seconds *atomic.Int64, finished <-chan struct{}) {
	for {
		before := seconds.Load()
		select {
		case <-finished:
			return
		case <-time.After(frozenAfter):
		}
		if seconds.Load() == before {
			debug.SetTraceback("all")
			panic("simulated time has stopped: look for a goroutine that spins, or waits for a sync.Mutex")
		}
	}
}

// run is the main goroutine of a run.
func (s *simulation) run() {
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.network, s.trace.began = simnet.New(), time.Now()
	defer s.shutDown()
	recorder, err := history.NewRecorder(filepath.Join(s.dir, history.File))
	s.must(err)
	s.recorder, s.jobs = recorder, newLedger(s)
	defer s.checkHistory()

	s.bootstrap()
	s.operator = workload.NewClient("operator", s.dial(s.network.Attach(operatorHost), impatient...), recorder)
	s.awaitRecovery("the start")
	load, stop := context.WithTimeout(s.ctx, s.Duration)
	defer stop()
	var clients sync.WaitGroup
	defer clients.Wait()
	s.jobs.start(load, &clients)
	s.startLeaseClients(load, &clients)
	s.injectFaults(load)
	clients.Wait()

	s.jobs.checkEnd()
	s.must(workload.ReadBack(s.ctx, s.operator, recorder.Processes()))
	s.compareReplicas()
}

// compareReplicas has every member hash its state at the same log index.
func (s *simulation) compareReplicas() {
	var report registry.StateReport
	compared := s.await(recoveryLimit, func() bool {
		leader := s.leader()
		if leader == nil {
			return false
		}
		var err error
		report, err = leader.VerifyState(s.ctx)
		for _, m := range report.Members {
			if m.Hash == "" {
				return false
			}
		}
		return err == nil
	})
	if !compared || !report.Agree {
		s.abort("the replicas differ: %+v", report)
	}
	s.recorder.State(report)
}

// checkHistory runs the checkers of the multi-process harness over the recorded calls.
func (s *simulation) checkHistory() {
	complete := s.ctx.Err() == nil
	s.cancel()
	h, err := s.recorder.Close()
	if err != nil {
		s.violated("the history is incomplete: %v", err)
	}
	if !complete {
		return
	}
	s.add("recorded calls", len(h.Ops))
	// Porcupine's timeout is in simulated time, which does not pass while it searches.
	verdicts := check.Judge(h, check.Options{Nodes: voters, Complete: true, Porcupine: time.Minute})
	// The model needs the call behind every revision, and the workers' calls are not recorded.
	verdicts = slices.DeleteFunc(verdicts, func(v check.Verdict) bool { return v.Checker == "model" })
	for _, v := range verdicts.Violations() {
		s.report(fmt.Sprintf("not true that %s: %s", v.Sentence, v.Detail))
	}
	for _, text := range verdicts.Undecided() {
		s.report("a checker is undecided: " + text)
	}
}

func (s *simulation) shutDown() {
	s.cancel()
	for _, m := range s.members {
		s.crash(m)
	}
	s.background.Wait()
}

// violated reports a violation and ends the run. It ignores what happens after the end.
func (s *simulation) violated(format string, args ...any) {
	if s.ctx.Err() == nil {
		s.report(fmt.Sprintf(format, args...))
		s.cancel()
	}
}

func (s *simulation) report(violation string) {
	s.trace.printf("VIOLATION: %s", violation)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.result.Violations = append(s.result.Violations, violation)
}

// abort is like violated, but also exits the main goroutine, which must be the caller.
func (s *simulation) abort(format string, args ...any) {
	s.violated(format, args...)
	runtime.Goexit()
}

func (s *simulation) must(err error) {
	if err != nil {
		s.abort("the run cannot proceed: %v", err)
	}
}

func (s *simulation) count(what string) { s.add(what, 1) }

func (s *simulation) add(what string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.result.Counts[what] += n
}

// await polls until done returns true, and returns false if limit passes first or the run ends.
func (s *simulation) await(limit time.Duration, done func() bool) bool {
	began := time.Now()
	for !done() {
		elapsed := time.Since(began)
		if elapsed > limit || s.ctx.Err() != nil {
			return false
		}
		time.Sleep(5*time.Millisecond + elapsed/4)
	}
	return true
}

// between draws a duration.
func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(random.Int64N(int64(most-least)))
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
