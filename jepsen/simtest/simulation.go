package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/simhook"
	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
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
	// Consensus replaces the jobs with plain writes, reads and locks, and injects faults without a pause.
	// It needs the runtime overlay, because a write that stalls may hold a mutex.
	Consensus bool
	// Faults restricts the run to the faults of these names, and shortens the pauses between them.
	Faults []string
	// NoScripts omits the faults that were written for a known bug of Raft.
	NoScripts bool
	// DrawSettings lets the seed draw the [Settings], which include a subset of the faults.
	DrawSettings bool
	// Dir receives the history and the trace, and with Events also every hashed event.
	Dir    string
	Events bool
}

// Host is what a run needs from its process.
type Host struct {
	// DataDir is an empty directory for the nodes' files.
	DataDir string
	// SetYields is runtime.SetSimulationYields, or does nothing in a build without the runtime overlay.
	SetYields func(yieldOneIn, sleepOneIn, maxSleepNs uint64)
	// Progress is called regularly with the simulated time so far.
	Progress func(time.Duration)
}

// Result is the outcome of a run.
type Result struct {
	// Verdicts has those of the history's checkers. The trace has their violations, and all others.
	Verdicts check.Verdicts
	// Counts says how often each of the [Situations] occurred.
	Counts map[string]int
}

// simulation is the state of a run.
type simulation struct {
	Options
	Host
	settings   Settings
	network    *simnet.Network
	messages   interceptors[message]
	writes     interceptors[write]
	events     interceptors[event]
	invariants invariants
	trace      *trace
	recorder   *history.Recorder
	jobs       *ledger
	workflows  *workflowLoad
	orders     *orders
	// processes has the latest *process of each node ID, and directories that of each data directory.
	processes, directories sync.Map
	// ctx is canceled at the first violation, or at the end of the run.
	ctx        context.Context
	cancel     context.CancelFunc
	background sync.WaitGroup
	// faulty is set from the beginning of a fault until the cluster has recovered.
	faulty atomic.Bool
	// These are set during the faults that justify what would otherwise be a violation.
	clocksWrong, stateFull, changingMembers atomic.Bool

	// Only the goroutine that injects faults uses these.
	random                     *rand.Rand
	members                    []*member
	workers                    []*worker
	operator                   *workload.Client
	lastID, lastDir, lastFault int
	lastWrite                  int
	lastWriteMs                uint64
	lastWriteError             string
	// spareLeader is set while faults must not depose the leader.
	spareLeader bool
	// clockLead is the furthest that the clocks of a majority may have been ahead.
	clockLead time.Duration
	sleeps    sleeps
	// standby is nil if the run has none. standbyStruck is set during a fault of its own.
	standby       *member
	standbyStruck bool

	mu     sync.Mutex
	result Result
}

// Run performs one run, which stops soon after its first violation. The caller must be in a bubble of
// package simtime, and no other run may be in progress in the process.
func Run(options Options, host Host) (Result, error) {
	trace, err := newTrace(options)
	if err != nil {
		return Result{}, err
	}
	s := &simulation{
		Options: options, Host: host, settings: options.Settings(), trace: trace, network: simnet.New(),
		random: rand.New(rand.NewPCG(options.Seed, 0)), result: Result{Counts: make(map[string]int)}, invariants: newInvariants(),
	}
	s.recorder, err = history.NewRecorder(filepath.Join(s.Dir, history.File))
	if err != nil {
		return Result{}, errors.Join(err, trace.close())
	}
	s.network.OnWrite = trace.wrote
	s.network.Distance = s.settings.distance
	simhook.Applying = s.applying
	simhook.Write = s.writeFile
	simhook.Root = host.DataDir
	simhook.Hostname = func() (string, error) { return "simulation", nil }
	s.setSleeps(sleeps{})

	stuck := time.AfterFunc(s.Duration+overrunLimit, reportStuckRun)
	// abort exits this goroutine.
	var main sync.WaitGroup
	main.Go(s.run)
	main.Wait()
	stuck.Stop()
	// Let the timeouts of abandoned calls expire.
	time.Sleep(5 * time.Minute)
	if trace.failed.Load() {
		for _, m := range s.nodes() {
			err = errors.Join(err, os.CopyFS(filepath.Join(s.Dir, m.id), os.DirFS(m.dir)))
		}
	}
	return s.result, errors.Join(err, trace.close())
}

// run is the main goroutine of a run.
func (s *simulation) run() {
	s.ctx, s.cancel = context.WithCancel(context.Background())
	defer s.shutDown()
	defer s.checkHistory()
	s.trace.printf("settings: %+v", s.settings)
	s.background.Go(s.reportProgress)

	s.bootstrap()
	s.operator = workload.NewClient("operator", s.dial(s.network.Attach(operatorHost), impatient...), s.recorder)
	s.awaitRecovery("the start")
	if s.settings.Standby {
		s.addStandby()
	}
	load, stop := context.WithTimeout(s.ctx, s.Duration)
	defer stop()
	var clients sync.WaitGroup
	defer clients.Wait()
	s.startLeaseClients(load, &clients)
	if s.Consensus {
		s.testConsensus(load, &clients)
	} else {
		s.testJobs(load, &clients)
	}
	s.must(workload.ReadBack(s.ctx, s.operator, s.recorder.Processes()))
	s.compareReplicas()
}

// testJobs runs jobs under faults until ctx is done, and checks their results.
func (s *simulation) testJobs(ctx context.Context, clients *sync.WaitGroup) {
	s.jobs = newLedger(s)
	s.workflows = newWorkflowLoad(s)
	s.orders = newOrders(s.workflows)
	s.jobs.start(ctx, clients)
	s.injectFaults(ctx)
	clients.Wait()
	s.jobs.checkEnd()
	s.workflows.finish()
}

// testConsensus writes, reads and locks under one fault after another, until ctx is done.
func (s *simulation) testConsensus(ctx context.Context, clients *sync.WaitGroup) {
	writes := s.startWritesAndReads(ctx, clients)
	checkLocks := s.startLockClients(ctx, clients)
	faults := s.selectedFaults()
	for ctx.Err() == nil {
		s.inject(s.awaitRecovery("a pause"), choose(s.random, faults...))
	}
	clients.Wait()
	writes.checkAll()
	checkLocks()
}

// overrunLimit is far more than the last fault and the final checks can take.
const overrunLimit = time.Hour

// reportStuckRun panics with all stacks. A call that ignores its deadline can block a run for ever,
// while the nodes' timers keep the clock going.
func reportStuckRun() {
	debug.SetTraceback("all")
	panic(fmt.Sprintf("the run is stuck: it should have ended %v ago", overrunLimit))
}

// reportProgress also saves what a report needs after a panic.
func (s *simulation) reportProgress() {
	for retry.Sleep(s.ctx, 10*time.Second) {
		s.trace.printHash()
		_ = s.recorder.Flush() // Close returns the error too
		s.Progress(time.Since(s.trace.began))
	}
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
		s.trace.violation(fmt.Sprint("the history is incomplete: ", err))
	}
	if !complete {
		return
	}
	s.countHistory(h)
	nodes := s.settings.Voters
	if s.settings.Standby {
		nodes++
	}
	// Porcupine's timeout is in simulated time, which does not pass while it searches.
	verdicts := check.Judge(h, check.Options{Nodes: nodes, Complete: true, Porcupine: time.Minute})
	// The model needs the call behind every revision, and the workers' calls are not recorded.
	verdicts = slices.DeleteFunc(verdicts, func(v check.Verdict) bool { return v.Checker == "model" })
	s.result.Verdicts = verdicts
	for _, v := range verdicts.Violations() {
		s.trace.violation(fmt.Sprintf("not true that %s: %s", v.Sentence, v.Detail))
	}
	for _, text := range verdicts.Undecided() {
		s.trace.violation("a checker is undecided: " + text)
	}
}

func (s *simulation) shutDown() {
	s.cancel()
	s.standbyStruck = false
	for _, m := range s.nodes() {
		s.crash(m)
	}
	s.background.Wait()
}

// violated reports a violation and ends the run. It ignores what happens after the end.
func (s *simulation) violated(format string, args ...any) {
	if s.ctx.Err() == nil {
		s.trace.violation(fmt.Sprintf(format, args...))
		s.cancel()
	}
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

func choose[T any](random *rand.Rand, items ...T) T { return items[random.IntN(len(items))] }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
