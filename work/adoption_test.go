package work_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// These tests build journals in the format of 0.7.0. sdk/scenarios has those of its real worker.

// tracedJob is a job that an older worker has begun.
type tracedJob struct {
	*memory.Registry
	t *testing.T

	mu      sync.Mutex
	handler tracedHandler
	// ran has the name of each step that has run since, and keys its latest idempotency key.
	ran  []string
	keys map[string]string
}

type tracedHandler func(ctx context.Context, run *work.Run, j *tracedJob) error

// tracedStep returns the entry of a step's result: its replay key, a space and its payload.
func tracedStep(name string) string {
	return fmt.Sprintf(`work.step:1:%s {"name":%[1]q,"kind":"result","value":"old","trace":["c","r"]}`, name)
}

func runTraced(t *testing.T, entries []string, handler tracedHandler, test func(*tracedJob)) {
	synctest.Test(t, func(t *testing.T) {
		j := &tracedJob{Registry: memory.New(), t: t, handler: handler, keys: make(map[string]string)}
		j.record(entries)
		w := work.NewWorker(j.Registry, work.WithLogger(slog.New(slog.NewTextHandler(t.Output(), nil))))
		work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			j.mu.Lock()
			handler := j.handler
			j.mu.Unlock()
			return nil, handler(ctx, run, j)
		})
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- w.Run(ctx) }()
		defer func() {
			stop()
			j.check(<-ended)
		}()
		test(j)
	})
}

func (j *tracedJob) check(err error) {
	j.t.Helper()
	if err != nil {
		j.t.Fatal(err)
	}
}

// record stores the entries under a claim without a language.
func (j *tracedJob) record(entries []string) {
	ctx := j.t.Context()
	_, err := work.Submit(ctx, j.Registry, "job", nil, work.ID("job"), work.CleanupTimeout(time.Hour))
	j.check(err)
	owner := registry.LeaseOwnerIdentity{OwnerID: "old", IncarnationID: "1"}
	claims, err := j.ClaimNext(ctx, registry.ClaimNextRequest{Owner: owner, TTLMs: 60_000, Limit: 1, Start: true, DerivesKeys: true})
	j.check(err)
	lease := claims[0].Lease
	for _, entry := range entries {
		key, payload, _ := strings.Cut(entry, " {")
		event := registry.ProcessEventAppendRequest{EventType: work.EventStep, Replay: &registry.Replay{Key: key}, Payload: registry.JSON("{" + payload)}
		_, err := j.AppendEvent(ctx, "job", event, lease.Fence())
		j.check(err)
	}
	j.check(j.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: "job", LeaseToken: lease.LeaseToken}))
}

func (j *tracedJob) steps(ctx context.Context, run *work.Run, names ...string) error {
	for _, name := range names {
		_, err := work.Do(ctx, run, name, func(ctx context.Context) (string, error) {
			j.mu.Lock()
			defer j.mu.Unlock()
			isFirst := !slices.Contains(j.ran, name)
			j.ran, j.keys[name] = append(j.ran, name), work.IdempotencyKey(ctx)
			if name == "declined" && isFirst {
				return "", work.Fail("declined", nil)
			}
			return "new", nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func runsSteps(names ...string) tracedHandler {
	return func(ctx context.Context, run *work.Run, j *tracedJob) error { return j.steps(ctx, run, names...) }
}

// settles lets the worker do what it can, and checks the job and all steps that have run.
func (j *tracedJob) settles(state registry.ProcessState, mark string, ran ...string) registry.ProcessRecord {
	j.t.Helper()
	time.Sleep(10 * time.Minute)
	job, err := j.GetProcess(j.t.Context(), "job")
	j.check(err)
	j.mu.Lock()
	defer j.mu.Unlock()
	if job.Status.State != state || string(job.Runs.Journal) != mark || !slices.Equal(j.ran, ran) {
		j.t.Fatalf("the job is %s with the journal %q and the steps %q, want %s, %q and %q; its failure is %+v, and its output %+v",
			job.Status.State, job.Runs.Journal, j.ran, state, mark, ran, job.Runs.LastFailure, job.Status.AwaitOutput)
	}
	return job
}

func (j *tracedJob) journal() (entries *journal.Journal, count int) {
	page, err := j.EventsAfter(j.t.Context(), "job", 0, registry.PageRequest{})
	j.check(err)
	entries = journal.New()
	for _, event := range page.Items {
		if event.EventType == work.EventStep {
			entries.Add(journal.Parse(&event))
			count++
		}
	}
	return entries, count
}

func (j *tracedJob) deployAndRelease(handler tracedHandler, lenient bool) {
	j.mu.Lock()
	j.handler = handler
	j.mu.Unlock()
	_, err := j.UpdateProcess(j.t.Context(), "job", registry.ProcessUpdate{NotBefore: new(registry.Moment), Lenient: lenient})
	j.check(err)
}

func TestAdoption_FinishesASequentialJournal(t *testing.T) {
	for name, first := range map[string][]string{
		"a step":               {tracedStep("a")},
		"a first counted step": {`work.step:1:a {"name":"a","value":"old"}`},
		"a retried step":       {`work.retry:1:a {"name":"a","kind":"retry","error":{"code":"busy","message":"429"},"attempts":1,"delay_ms":1,"trace":["c"]}`, tracedStep("a")},
	} {
		t.Run(name, func(t *testing.T) {
			const backoff = `work.retry:1:c {"name":"c","kind":"retry","error":{"code":"busy","message":"429"},"attempts":1,"delay_ms":120000,"trace":["c"]}`
			handler := func(ctx context.Context, run *work.Run, j *tracedJob) error {
				if err := j.steps(ctx, run, "a", "b", "c"); err != nil {
					return err
				}
				if _, err := work.OnSignal[bool](ctx, run, "go").Await(ctx); err != nil {
					return err
				}
				return j.steps(ctx, run, "d")
			}
			runTraced(t, append(first, tracedStep("b"), backoff), handler, func(j *tracedJob) {
				j.settles(registry.StateRunning, registry.JournalTurns, "c")
				j.check(work.Signal(j.t.Context(), j.Registry, "job", "go", true))
				job := j.settles(registry.StateCompleted, registry.JournalTurns, "c", "d")
				if job.Runs.Failures > 0 || len(job.Runs.Warnings) > 0 || j.keys["c"] != journal.IdempotencyKey("job", job.Life, "c") {
					j.t.Errorf("the job has taken %+v, with the keys %v", job.Runs, j.keys)
				}
			})
		})
	}
}

func TestAdoption_SurvivesAnErrorOfTheHandler(t *testing.T) {
	handler := func(ctx context.Context, run *work.Run, j *tracedJob) error {
		if err := j.steps(ctx, run, "a"); err != nil || run.Attempt() == 2 {
			return errors.Join(err, errors.New("the database is down"))
		}
		return j.steps(ctx, run, "b", "c")
	}
	runTraced(t, []string{tracedStep("a"), tracedStep("b")}, handler, func(j *tracedJob) {
		if job := j.settles(registry.StateCompleted, registry.JournalTurns, "c"); job.Runs.Failures != 1 {
			j.t.Errorf("the job has taken %+v", job.Runs)
		}
	})
}

func TestAdoption_LetsACancellationInterruptOwnCode(t *testing.T) {
	handler := func(ctx context.Context, run *work.Run, j *tracedJob) error {
		if err := j.steps(ctx, run, "a"); err != nil {
			return err
		}
		<-ctx.Done()
		cleanup := context.WithoutCancel(ctx)
		_, err := work.Timer(cleanup, run, "forces a replay", time.Minute).Await(cleanup)
		return errors.Join(ctx.Err(), err, j.steps(cleanup, run, "undo"))
	}
	for _, delay := range []time.Duration{0, time.Minute} {
		runTraced(t, []string{tracedStep("a")}, handler, func(j *tracedJob) {
			time.Sleep(delay)
			j.check(work.Cancel(j.t.Context(), j.Registry, "job", "no"))
			j.settles(registry.StateCancelled, registry.JournalTurns, "undo")
		})
	}
}

func TestAdoption_LeavesACleanupEvenOfALenientJob(t *testing.T) {
	const interrupted = `work.outcome:a {"name":"a","kind":"interrupted","error":{"code":"interrupted","message":"canceled"}}`
	runTraced(t, []string{tracedStep("first"), interrupted}, runsSteps("first", "a"), func(j *tracedJob) {
		j.settles(registry.StateRunning, registry.JournalTrace)
		j.check(work.Cancel(j.t.Context(), j.Registry, "job", "no"))
		j.deployAndRelease(runsSteps("first", "a"), true)
		if failure := j.settles(registry.StateRunning, registry.JournalTrace).Runs.LastFailure; !strings.Contains(failure.Message, "has begun the job's cleanup") {
			j.t.Errorf("the failure is %+v", failure)
		}
	})
}

// wantOutdated checks that the worker has left the job as it was.
func (j *tracedJob) wantOutdated(entries int, predicted bool, problem string) {
	j.t.Helper()
	runs := j.settles(registry.StateRunning, registry.JournalTrace).Runs
	if runs.Attempts != 2 || runs.Failures > 0 || runs.LastFailure.Code != work.FailureJournalOutdated || !strings.Contains(runs.LastFailure.Message, problem) {
		j.t.Errorf("the job has taken %+v and %+v, want a mention of %s", runs, runs.LastFailure, problem)
	}
	stored, count := j.journal()
	if reason := stored.Unadoptable(registry.PastLife{}); count != entries || predicted != (reason != "") {
		j.t.Errorf("the journal has %d entries instead of %d, and the reason %q", count, entries, reason)
	}
}

func TestAdoption_LeavesWhatTheJournalRulesOut(t *testing.T) {
	result := func(fields string) string {
		return `work.step:1:b {"name":"b","kind":"result","value":"old",` + fields + `}`
	}
	for problem, entry := range map[string]string{
		`the deprecated call "a"`:            `work.step:2:a {"name":"a","value":"old"}`,
		`the deprecated call "v"`:            `work.outcome:v {"name":"v","kind":"version","value":2}`,
		`a deprecated call inside the step`:  result(`"used":{"steps":{"count":1}}`),
		`the interruption of "b"`:            `work.outcome:b {"name":"b","kind":"interrupted","error":{"code":"interrupted","message":"canceled"}}`,
		`a call inside the step "a"`:         `work.outcome:a/b {"name":"a/b","kind":"result","value":"old"}`,
		`a call inside the step "open"`:      `work.outcome:open/b {"name":"open/b","kind":"result","value":"old","trace":["c open","@open","c","r"]}`,
		`"b" beside another call`:            result(`"trace":["c*","r*"]`),
		`a timeout or cancellation of "b"`:   result(`"trace":["c","g!"]`),
		`a cleanup after its cancellation`:   result(`"cleanup":true,"trace":["x","c","r"]`),
		`a replay that has skipped "former"`: result(`"trace":["w former","c","r"]`),
	} {
		t.Run(problem, func(t *testing.T) {
			runTraced(t, []string{tracedStep("a"), entry}, runsSteps("a", "last"), func(j *tracedJob) {
				j.wantOutdated(2, true, problem)
				j.deployAndRelease(runsSteps("a", "last"), true)
				j.settles(registry.StateCompleted, registry.JournalTurns, "last")
			})
		})
	}
}

func TestAdoption_LeavesAJobWhoseHandlerDoesNotFit(t *testing.T) {
	for name, c := range map[string]struct {
		handler tracedHandler
		problem string
	}{
		"a renamed step":    {runsSteps("a", "renamed", "c"), `"b"`},
		"a new step":        {runsSteps("new", "a", "b", "c"), `"a"`},
		"another order":     {runsSteps("b", "a", "c"), "was recorded before"},
		"an early return":   {runsSteps("a"), `"b"`},
		"a name used twice": {runsSteps("a", "a", "b"), "used twice"},
		"a goroutine": {problem: "work.Go", handler: func(ctx context.Context, run *work.Run, j *tracedJob) error {
			ended := make(chan error)
			go func() { ended <- j.steps(ctx, run, "a", "b") }()
			return <-ended
		}},
		"a native deadline": {problem: "work.StepTimeout", handler: func(ctx context.Context, run *work.Run, j *tracedJob) error {
			ctx, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			return j.steps(ctx, run, "a", "b")
		}},
		"two branches": {problem: "several branches", handler: func(ctx context.Context, run *work.Run, j *tracedJob) error {
			branch := func(name string) *work.Future[any] {
				return work.Go(ctx, run, func(ctx context.Context) (any, error) { return nil, j.steps(ctx, run, name) })
			}
			_, err := work.All(ctx, branch("a"), branch("b"))
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runTraced(t, []string{tracedStep("a"), tracedStep("b")}, c.handler, func(j *tracedJob) {
				j.wantOutdated(2, false, c.problem)
				j.deployAndRelease(runsSteps("a", "b", "c"), false)
				j.settles(registry.StateCompleted, registry.JournalTurns, "c")
			})
		})
	}
}

func TestAdoption_RepairDiscardsWhatHasFollowed(t *testing.T) {
	for from, repeated := range map[string][]string{"": nil, "declined": nil, "c": {"c"}, "b": {"b", "c"}, "a": {"a", "b", "c"}} {
		t.Run("from "+from, func(t *testing.T) {
			runTraced(t, []string{tracedStep("a"), tracedStep("b"), tracedStep("c")}, runsSteps("a", "b", "c", "declined"), func(j *tracedJob) {
				j.settles(registry.StateFailed, registry.JournalTurns, "declined")
				key := j.keys["declined"]
				_, err := j.ContinueProcess(j.t.Context(), "job", registry.Continuation{From: from})
				j.check(err)
				j.settles(registry.StateCompleted, registry.JournalTurns, slices.Concat([]string{"declined"}, repeated, []string{"declined"})...)
				if keptKey := j.keys["declined"] == key; keptKey != (from == "") {
					j.t.Errorf("the step has kept its idempotency key: %t", keptKey)
				}
			})
		})
	}
}
