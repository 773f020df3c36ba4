//go:build unix && slow

package scenarios

import (
	"bufio"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/deploycheck"
)

// replayMode selects the workers of the replay test.
type replayMode string

const (
	modeToday    replayMode = "today"
	modeNoDelays replayMode = "no-delays"
)

var (
	replayHandlers = flag.Int("replay.handlers", 0, "the number of handlers for each language")
	replaySeed     = flag.Uint64("replay.seed", 1, "the seed of the handlers, or 0 for a random one")
	replayOnly     = flag.Int("replay.only", 0, "the number of one handler, which every job then runs")
	replayWith     = flag.String("replay.with", "", "a construct that every handler has, such as \"race cancel\"")
	replayUntil    = flag.String("replay.until", "", "stop at the first violation that contains this text")
	replayModeName = flag.String("replay.mode", string(modeToday), "today or no-delays")
	replayCheck    = flag.Bool("replay.check", false, "also run the deploy check again and again, and print its findings")
	replayDetails  = flag.Int("replay.details", 1, "how many jobs to print for each kind of violation")
)

const (
	quickHandlers   = 60
	jobsAtOnce      = 150
	replayTimeoutMs = 3000
)

// TestReplay runs generated handlers under faults, and checks that every job finishes on the path of
// its first run. README.md describes it.
func TestReplay(t *testing.T) {
	seed, mode := cmp.Or(*replaySeed, rand.Uint64N(1e9)+1), replayMode(*replayModeName)
	if mode != modeToday && mode != modeNoDelays {
		t.Fatalf("unknown mode %q", mode)
	}
	t.Logf("seed %d", seed)
	for _, language := range languageNames() {
		if *replayHandlers == 0 {
			break
		}
		if recordsTurns(language) {
			continue
		}
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			r := &replays{t: t, seed: seed, mode: mode, language: language, counts: make(map[string]int)}
			r.run()
		})
	}
}

// replays is the replay test of one language.
type replays struct {
	*world
	t        *testing.T
	seed     uint64
	mode     replayMode
	language string
	// watched has each job by its number.
	watched sync.Map
	// overdue is set long after the last fault, and stopped by the violation of -replay.until.
	overdue, stopped atomic.Bool

	mu     sync.Mutex
	counts map[string]int
}

func (r *replays) count(format string, args ...any) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	key := fmt.Sprintf(format, args...)
	r.counts[key]++
	return r.counts[key]
}

func (r *replays) run() {
	plans, command := r.plans(), r.workerCommand()
	r.world = newWorldOf(r.t, 1)
	reports := r.listen()
	var jobs sync.WaitGroup
	submitted := make(chan struct{})
	jobs.Go(func() {
		defer close(submitted)
		slots := make(chan struct{}, jobsAtOnce)
		pace := time.NewTicker(25 * time.Millisecond)
		defer pace.Stop()
		for _, p := range plans {
			if r.stopped.Load() {
				return
			}
			slots <- struct{}{}
			<-pace.C
			jobs.Go(func() {
				defer func() { <-slots }()
				r.try(p)
			})
		}
	})
	if *replayCheck {
		jobs.Go(func() { r.checkUntil(submitted, command) })
	}
	r.disturb(command, reports, submitted)
	deadline := time.AfterFunc(longestRecovery, func() { r.overdue.Store(true) })
	defer deadline.Stop()
	jobs.Wait()
	var table strings.Builder
	for _, key := range slices.Sorted(maps.Keys(r.counts)) {
		fmt.Fprintf(&table, "\n%7d  %s", r.counts[key], key)
	}
	r.t.Logf("%d handlers with seed %d in mode %s:%s", *replayHandlers, r.seed, r.mode, &table)
}

func (r *replays) workerCommand() []string {
	return map[string][]string{
		"python":     {os.Getenv("SCENARIO_PYTHON"), "../python/tests/replay_worker.py"},
		"typescript": {"node", filepath.Join(os.Getenv("SCENARIO_TYPESCRIPT"), "build/test/replay-worker.js")},
	}[r.language]
}

// checkUntil runs the deploy check with the unchanged worker, while the jobs are in all their states.
func (r *replays) checkUntil(submitted <-chan struct{}, command []string) {
	args := append([]string{"--kind", lenientKind, "--kind", strictKind, "--"}, command...)
	settings := []string{"SCENARIO_REPORTS=" + os.DevNull, "SCENARIO_LEASE_MS=30000", "SCENARIO_DRAIN_MS=1", fmt.Sprint("HOLDFAST_REPLAY_TIMEOUT_MS=", replayTimeoutMs)}
	for left := 3; left > 0; {
		report, _ := r.runCheck(r.t, args, settings)
		for verdict, jobs := range report.Counts {
			for range jobs {
				r.count("deploy check: %s", verdict)
			}
		}
		for _, f := range report.Findings {
			if f.Verdict != deploycheck.Partial || !strings.Contains(f.Message, "inside") {
				r.t.Logf("deploy check: %+v", f)
			}
		}
		select {
		case <-submitted:
			left--
		default:
		}
	}
}

// plans generates the handlers that the flags select.
func (r *replays) plans() (plans []plan) {
	const mostSkipped = 100_000
	for which := 1; len(plans) < *replayHandlers; which++ {
		p := generate(r.seed, cmp.Or(*replayOnly, which), len(plans)+1, r.language, r.mode)
		if p.root().has(*replayWith) {
			plans = append(plans, p)
		} else if len(plans) == 0 && which == mostSkipped {
			r.t.Fatalf("no handler has the construct %q", *replayWith)
		}
	}
	return plans
}

// listen passes the workers' reports to their jobs, and returns the path to which they write. A write
// to a pipe survives a kill, has one order for all workers, and lets no other task of an event loop run.
func (r *replays) listen() string {
	path := filepath.Join(r.t.TempDir(), "reports")
	check(r.t, syscall.Mkfifo(path, 0o600))
	pipe, err := os.OpenFile(path, os.O_RDWR, 0)
	check(r.t, err)
	r.t.Cleanup(func() { _ = pipe.Close() })
	go func() {
		for lines := bufio.NewScanner(pipe); lines.Scan(); {
			var reported observation
			if err := json.Unmarshal(lines.Bytes(), &reported); err != nil {
				r.t.Errorf("cannot decode the report %q: %v", lines.Bytes(), err)
			}
			if j, ok := r.watched.Load(reported.Handler); ok {
				j.(*watchedJob).observe(reported)
			}
		}
	}()
	return path
}

// disturb runs two workers, and replaces one after the other, by a kill or a shutdown,
// until the last jobs have had time to meet a fault.
func (r *replays) disturb(command []string, reports string, submitted <-chan struct{}) {
	random := rand.New(rand.NewPCG(r.seed, 0))
	start := func() *worker {
		settings := []string{"SCENARIO_REPORTS=" + reports, "SCENARIO_LEASE_MS=2000", fmt.Sprint("HOLDFAST_REPLAY_TIMEOUT_MS=", replayTimeoutMs),
			fmt.Sprint("SCENARIO_DRAIN_MS=", 1+300*random.IntN(2))}
		if r.mode == modeNoDelays {
			settings = append(settings, "HOLDFAST_TEST_NO_DELAYS=1")
		}
		return r.startCommand(r.t, command, settings)
	}
	workers := []*worker{start(), start()}
	for round, left := 0, 2; left > 0; round++ {
		i := round % len(workers)
		time.Sleep(milliseconds(800 + random.IntN(1700)))
		if random.IntN(3) == 0 {
			r.count("fault: worker paused")
			_ = workers[i].Process.Signal(syscall.SIGSTOP) // an exit is reported below
			time.Sleep(700 * time.Millisecond)
			_ = workers[i].Process.Signal(syscall.SIGCONT)
			time.Sleep(500 * time.Millisecond)
		}
		select {
		case <-workers[i].exited:
			output := workers[i].output.Bytes()
			r.t.Errorf("a worker has exited by itself: %v\n%s", workers[i].ProcessState, output[max(0, len(output)-6000):])
		case <-submitted:
			left--
		default:
		}
		fault := []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM}[(round+round/2)%2]
		r.count("fault: worker %s", fault)
		_ = workers[i].Process.Signal(fault) // it may have exited
		workers[i] = start()
	}
}

// try runs one handler, and reports what the oracle finds.
func (r *replays) try(p plan) {
	j := r.watch(p)
	if err := j.run(); err != nil {
		r.t.Errorf("handler %d: %v", p.Number, err)
		return
	}
	if r.stopped.Load() {
		return // the job may be unfinished
	}
	h, mode := j.history(), "not strict"
	if p.versioned {
		mode = "strict"
	}
	found := h.check()
	r.tally(h, mode)
	for _, f := range found {
		if f.excuse != "" {
			r.count("excused: %s, %s: %s", mode, f.what, f.excuse)
			continue
		}
		summary := fmt.Sprintf("handler %d, %s: %s [%s]: %s", p.Number, mode, f.what, f.shape, f.detail)
		r.t.Error(summary)
		if *replayUntil != "" && strings.Contains(summary, *replayUntil) {
			r.stopped.Store(true)
		}
		if r.count("VIOLATION: %s, %s [%s]", mode, f.what, f.shape) > *replayDetails {
			continue
		}
		r.t.Logf("handler %d\n%s\n%s\n%s\nTo run it again: go test -tags slow ./sdk/scenarios -run TestReplay/%s "+
			"-replay.mode %s -replay.seed %d -replay.only %d -replay.handlers 50",
			p.Number, p.root().outline("", ""), h.describe(), j.describeJournal(), r.language, r.mode, r.seed, p.which)
	}
}

// tally counts the constructs of a handler, and what has happened to its job.
func (r *replays) tally(h *history, mode string) {
	r.count("job: %s, %s", mode, h.record.Status.State)
	for _, n := range h.nodes {
		r.count("construct: %s", n.shape())
		if acts := h.actsOfRace(n); len(acts) > 0 {
			r.count("decision: %s, %s", n.Op, h.narrowestMargin(n, acts[0]))
		}
	}
	if h.semaphoreChanged(h.nodes[""]) {
		r.count("replay: with a semaphore in another order")
	}
	attempts := make(map[string]uint64)
	for _, o := range h.seen {
		switch previous := attempts[o.Name]; {
		case o.Type == "submit":
		case o.Run == "":
			r.count("fault: %s", o.Type)
		case o.Type == "fail":
			r.count("fault: failure and retry")
		case o.Type == "begin" && previous == o.Attempt:
			r.count("replay: in the same attempt")
		case o.Type == "begin" && previous > 0:
			r.count("replay: in another attempt")
		}
		if o.Type == "begin" {
			attempts[o.Name] = o.Attempt
		}
	}
	for range h.record.Runs.Failures {
		r.count("fault: attempt lost or failed")
	}
}

func (h *history) actsOfRace(n *node) []choice {
	if n.Op != "race" && n.Op != "timeout" {
		return nil
	}
	return h.acts(n)
}

// narrowestMargin shows how many decisions the oracle holds a replay to.
func (h *history) narrowestMargin(n *node, c choice) string {
	losers := losersOf(n, c.value)
	for _, value := range slices.Sorted(maps.Keys(losers)) {
		if margin := h.margin(n, c, choice{value: value}); margin != "" {
			return margin
		}
	}
	return "clear"
}
