package workflow_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// patience is how long a test waits for an event, on the fake clock.
const patience = 30 * time.Minute

// fixture has one job of the kind "job" in an in-memory registry, and records the effects of its steps.
type fixture struct {
	*testing.T
	r  *memory.Registry
	id string
	// repaired makes the behaviors down and stalls succeed.
	repaired atomic.Bool
	// leasesToLose is how many of the next runs of steps lose their job's lease.
	leasesToLose atomic.Int64
	crashes      *crashes
	hooks        *work.Hooks
	// plain makes serve register a plain handler, whose own code precedes each step.
	plain bool

	mu sync.Mutex
	// ran has the runs of steps since the last call of takeRuns, and keys the idempotency keys of all runs.
	ran  []string
	keys map[string][]string
	// line is where the workflow has made its mistake.
	line string
	log  []byte
}

// inBubble runs a subtest on the fake clock. The subtest fails if it leaves a goroutine behind.
func inBubble(t *testing.T, name string, test func(x *fixture)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := memory.New()
			test(&fixture{T: t, r: r, crashes: &crashes{Registry: r}, id: "job", keys: make(map[string][]string)})
		})
	})
}

func (x *fixture) must(err error) {
	x.Helper()
	if err != nil {
		x.Fatal(err)
	}
}

// equal compares the printed form of a value.
func (x *fixture) equal(what string, got any, want string) {
	x.Helper()
	if fmt.Sprint(got) != want {
		x.Errorf("%s: got %v, want %s", what, got, want)
	}
}

func (x *fixture) contains(got any, parts ...string) {
	x.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(got), part) {
			x.Errorf("%q lacks %q", fmt.Sprint(got), part)
		}
	}
}

// Write receives the log of the workers.
func (x *fixture) Write(line []byte) (int, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.log = append(x.log, line...)
	return x.Output().Write(line)
}

func (x *fixture) hasLogged(text string) {
	x.Helper()
	x.mu.Lock()
	defer x.mu.Unlock()
	x.contains(string(x.log), text)
}

// startWorker runs a worker until stop is called or the test ends.
func (x *fixture) startWorker(register func(*work.Worker), opts ...work.WorkerOption) (stop func()) {
	w := work.NewWorker(x.crashes, append(opts, work.WithLogger(slog.New(slog.NewTextHandler(x, nil))))...)
	register(w)
	ctx, cancel := context.WithCancel(x.Context())
	if x.hooks != nil {
		ctx = work.ContextWithHooks(ctx, *x.hooks)
	}
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-stopped; err != nil {
			x.Error(err)
		}
	})
	x.Cleanup(stop)
	return stop
}

// handler returns a function whose result is what the program has noted.
func (x *fixture) handler(p program) func(context.Context, *work.Run, string) (string, error) {
	return func(ctx context.Context, run *work.Run, input string) (string, error) {
		if run.Kind() == "job" {
			x.crashes.run.Store(run)
		}
		f := &flow{fixture: x, run: run, input: input}
		err := p(ctx, f)
		return strings.Join(f.notes, " "), err
	}
}

func (x *fixture) serve(p program, opts ...work.HandlerOption) (stop func()) {
	return x.startWorker(func(w *work.Worker) {
		if x.plain {
			work.Handle(w, "job", x.handler(p))
		} else {
			work.HandleWorkflow(w, "job", x.handler(p), opts...)
		}
		work.HandleWorkflow(w, "child", x.handler(childProgram))
		work.Handle(w, "plain-child", x.handler(childProgram))
	})
}

func (x *fixture) servePlain(p program) (stop func()) {
	return x.startWorker(func(w *work.Worker) { work.Handle(w, "job", x.handler(p)) })
}

// childProgram has one step, which is named after the input. The input's first word selects its behavior.
func childProgram(ctx context.Context, f *flow) error {
	f.note(f.input)
	first, _, _ := strings.Cut(f.input, "-")
	return f.step(ctx, f.input, map[string]behavior{"works": works, "down": down, "stalls": stalls}[first])
}

func (x *fixture) submit(opts ...work.Option) {
	x.Helper()
	_, err := work.Submit(x.Context(), x.r, "job", "", append(opts, work.ID(x.id))...)
	x.must(err)
}

func (x *fixture) start(p program, opts ...work.Option) (stop func()) {
	x.submit(opts...)
	return x.serve(p)
}

func (x *fixture) signal(name string, value any) {
	x.Helper()
	x.must(work.Signal(x.Context(), x.r, x.id, name, value))
}

func (x *fixture) cancel() {
	x.Helper()
	x.must(work.Cancel(x.Context(), x.r, x.id, "not needed"))
}

func (x *fixture) continueJob(how registry.Continuation) error {
	_, err := x.r.ContinueProcess(x.Context(), x.id, how)
	return err
}

func (x *fixture) update(change registry.ProcessUpdate) {
	x.Helper()
	_, err := x.r.UpdateProcess(x.Context(), x.id, change)
	x.must(err)
}

func (x *fixture) status() work.Job {
	x.Helper()
	job, err := work.Status(x.Context(), x.r, x.id)
	x.must(err)
	return job
}

func (x *fixture) await(what string, holds func(work.Job) bool) work.Job {
	x.Helper()
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(500 * time.Millisecond) {
		synctest.Wait()
		if job := x.status(); holds(job) {
			return job
		}
	}
	job := x.status()
	x.Fatalf("timed out waiting for %s: the job is %s, and its last failure is %+v", what, job.State, job.Runs.LastFailure)
	return job
}

func (x *fixture) awaitEnd() work.Job {
	x.Helper()
	return x.await("the job's end", func(job work.Job) bool { return job.State.Terminal() })
}

func (x *fixture) awaitSuspension() work.Job {
	x.Helper()
	return x.await("a suspension", func(job work.Job) bool { return job.Runs.Parked != nil })
}

func (x *fixture) awaitStep(name string) {
	x.Helper()
	x.await("the step "+name, func(work.Job) bool { return x.runsOf(name) > 0 })
}

func (x *fixture) awaitQuestion() (question registry.OpenQuestion) {
	x.Helper()
	x.await("a question", func(work.Job) bool {
		for open, err := range work.Questions(x.Context(), x.r, registry.QuestionFilter{}) {
			x.must(err)
			question = open
		}
		return question.Number > 0
	})
	return question
}

func (x *fixture) answer(value any) {
	x.Helper()
	x.must(work.Answer(x.Context(), x.r, x.id, x.awaitQuestion().Number, value))
}

func (x *fixture) completes(want string) {
	x.Helper()
	x.awaitEnd()
	got, err := work.Await[string](x.Context(), x.r, x.id)
	x.must(err)
	x.equal("the result", got, want)
}

// fails checks that the job's state, code and message have the given parts.
func (x *fixture) fails(parts ...string) {
	x.Helper()
	x.awaitEnd()
	result, err := work.Await[string](x.Context(), x.r, x.id)
	failure, ok := errors.AsType[*work.Failure](err)
	if !ok {
		x.Fatalf("the job has finished with %q, %v, want a failure", result, err)
	}
	x.contains(*failure, parts...)
}

// failsAttempt returns the message of an attempt that fails without finishing the job.
func (x *fixture) failsAttempt(code string) string {
	x.Helper()
	job := x.await("a failed attempt", func(job work.Job) bool { return job.Runs.LastFailure != nil || job.State.Terminal() })
	if job.State.Terminal() {
		x.Fatalf("the job is %s with the code %q, want a retry", job.State, job.Code)
	}
	x.equal("the code", job.Runs.LastFailure.Code, code)
	return job.Runs.LastFailure.Message
}

func (x *fixture) events() []registry.ProcessEvent {
	x.Helper()
	events, err := registry.Collect(x.Context(), func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return x.r.EventsAfter(ctx, x.id, 0, page)
	})
	x.must(err)
	return events
}

func (x *fixture) entries(kind journal.Kind) (entries []*journal.Entry) {
	for _, event := range x.events() {
		if entry := journal.Parse(&event); entry != nil && entry.Kind == kind {
			entries = append(entries, entry)
		}
	}
	return entries
}

func (x *fixture) warnings() (warnings []string) {
	for _, entry := range x.entries(journal.KindWarning) {
		warnings = append(warnings, entry.Error.Code+": "+entry.Error.Message)
	}
	return warnings
}

func (x *fixture) recordRun(name, key string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.ran = append(x.ran, name)
	x.keys[name] = append(x.keys[name], key)
}

func (x *fixture) runsOf(name string) int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.keys[name])
}

// takeRuns returns the sorted names of the steps that have begun since its last call, once for each run.
func (x *fixture) takeRuns() []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	ran := x.ran
	x.ran = nil
	slices.Sort(ran)
	return ran
}

func (x *fixture) hasRun(want string) {
	x.Helper()
	x.equal("the steps", strings.Join(x.takeRuns(), " "), want)
}

// hasNewKeys checks which steps have had more than one idempotency key.
func (x *fixture) hasNewKeys(want string) {
	x.Helper()
	x.mu.Lock()
	defer x.mu.Unlock()
	var names []string
	for name, keys := range x.keys {
		if slices.Min(keys) != slices.Max(keys) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	x.equal("the steps with new keys", strings.Join(names, " "), want)
}

// flow is one run of a workflow's code. Its methods abbreviate the calls of package work.
type flow struct {
	*fixture
	run   *work.Run
	input string
	notes []string
}

// program is workflow code, and behavior is the function of a step, or the own code of a plain handler.
type (
	program  func(ctx context.Context, f *flow) error
	behavior = program
)

// note adds to the workflow's result.
func (f *flow) note(values ...any) {
	for _, value := range values {
		f.notes = append(f.notes, fmt.Sprint(value))
	}
}

func (f *flow) step(ctx context.Context, name string, behave behavior, opts ...work.StepOption) error {
	if f.plain && f.run.Kind() == "job" {
		time.Sleep(time.Duration(f.run.Attempt()%3) * 50 * time.Microsecond)
	}
	result, err := work.Do(ctx, f.run, name, func(ctx context.Context) (string, error) {
		f.recordRun(name, work.IdempotencyKey(ctx))
		if f.leasesToLose.Add(-1) >= 0 {
			_ = f.run.Lease().Release(f.Context()) // a parallel step may have released it
			return "", takes(patience)(ctx, f)
		}
		return name, behave(ctx, f)
	}, opts...)
	if err == nil && result != name {
		f.Errorf("the step %q has got the result of %q", name, result)
	}
	return err
}

func (f *flow) branch(ctx context.Context, p program) *work.Future[string] {
	return work.Go(ctx, f.run, func(ctx context.Context) (string, error) { return "", p(ctx, f) })
}

func (f *flow) branches(ctx context.Context, programs []program) (futures []*work.Future[string]) {
	for _, p := range programs {
		futures = append(futures, f.branch(ctx, p))
	}
	return futures
}

// take awaits a future, and notes its value.
func (f *flow) take(ctx context.Context, future *work.Future[string]) error {
	value, err := future.Await(ctx)
	if err == nil && value != "" {
		f.note(value)
	}
	return err
}

func errOf[T any](_ T, err error) error { return err }

// These are the behaviors of steps.

var works = takes(10 * time.Millisecond)

func takes(d time.Duration) behavior {
	return func(ctx context.Context, _ *flow) error {
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// down fails for good, after the steps that work have finished.
func down(ctx context.Context, f *flow) error {
	if err := takes(time.Second)(ctx, f); err != nil || f.repaired.Load() {
		return err
	}
	return work.Fail("down", errors.New("the service is down"))
}

func stalls(ctx context.Context, f *flow) error {
	if f.repaired.Load() {
		return nil
	}
	return takes(patience)(ctx, f)
}

// cancels cancels the job in its first generation, and runs until the worker has noticed.
func cancels(ctx context.Context, f *flow) error {
	if len(f.run.Process().PastLives) > 0 {
		return nil
	}
	if err := works(ctx, f); err != nil {
		return err
	}
	return errors.Join(work.Cancel(ctx, f.r, f.run.ID(), "not needed"), takes(work.DefaultLeaseTTL)(ctx, f))
}

// failsFirst returns an error in the first run of the step with that name.
func failsFirst(name string, err error) behavior {
	return func(_ context.Context, f *flow) error {
		if f.runsOf(name) == 1 {
			return err
		}
		return nil
	}
}

// These functions compose programs.

func step(name string, behave behavior, opts ...work.StepOption) program {
	return func(ctx context.Context, f *flow) error { return f.step(ctx, name, behave, opts...) }
}

func sleep(name string, d time.Duration) program {
	return func(ctx context.Context, f *flow) error { return errOf(work.Timer(ctx, f.run, name, d).Await(ctx)) }
}

func receive(name string) program {
	return func(ctx context.Context, f *flow) error { return f.take(ctx, work.OnSignal[string](ctx, f.run, name)) }
}

func ask(name string) program {
	return func(ctx context.Context, f *flow) error {
		return f.take(ctx, work.QuestionWith[string](ctx, f.run, name, time.Minute, work.Prompt{}))
	}
}

func spawn(kind, name string) program {
	return func(ctx context.Context, f *flow) error {
		return f.take(ctx, work.Spawn[string](ctx, f.run, name, kind, name))
	}
}

// bug returns an error of the workflow's own until the fixture is repaired.
func bug(err error) program {
	return func(_ context.Context, f *flow) error {
		if f.repaired.Load() {
			return nil
		}
		return err
	}
}

func sequence(programs ...program) program {
	return func(ctx context.Context, f *flow) error {
		for _, p := range programs {
			if err := p(ctx, f); err != nil {
				return err
			}
		}
		return nil
	}
}

// all gives up the other branches when one fails.
func all(programs ...program) program {
	return func(ctx context.Context, f *flow) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		return errOf(work.All(ctx, f.branches(ctx, programs)...))
	}
}

func settle(programs ...program) program {
	return func(ctx context.Context, f *flow) error {
		return errOf(work.Settle(ctx, f.branches(ctx, programs)...).Await(ctx))
	}
}

// race notes the index of the first branch to finish, and gives up the others.
func race(programs ...program) program {
	return func(ctx context.Context, f *flow) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var futures []work.Awaitable
		for _, p := range programs {
			futures = append(futures, f.branch(ctx, p))
		}
		winner, err := work.Select(ctx, futures...)
		f.note(slices.Index(futures, winner))
		return err
	}
}

func mapOver(limit int, items ...program) program {
	return func(ctx context.Context, f *flow) error {
		return errOf(work.Map(ctx, f.run, "map", items, limit, func(ctx context.Context, p program) (any, error) { return nil, p(ctx, f) }))
	}
}

// beside runs a branch until main has returned.
func beside(branch, main program) program {
	return func(ctx context.Context, f *flow) error {
		branchCtx, cancel := context.WithCancel(ctx)
		defer cancel()
		f.branch(branchCtx, branch)
		return main(ctx, f)
	}
}

// background starts a branch that nothing awaits.
func background(p program) program {
	return func(ctx context.Context, f *flow) error {
		f.branch(ctx, p)
		return nil
	}
}

func within(name string, d time.Duration, p program) program {
	return func(ctx context.Context, f *flow) error {
		ctx, cancel := work.WithTimeout(ctx, f.run, name, d)
		defer cancel()
		return p(ctx, f)
	}
}

func orElse(p, fallback program) program {
	return func(ctx context.Context, f *flow) error {
		if p(ctx, f) == nil {
			return nil
		}
		return fallback(ctx, f)
	}
}

func shielded(p program) program {
	return func(ctx context.Context, f *flow) error { return p(context.WithoutCancel(ctx), f) }
}

// withUndo cleans up after an error, and finally does so in every case.
func withUndo(p, undo program) program {
	return func(ctx context.Context, f *flow) (err error) {
		defer func() {
			if err != nil {
				err = cmp.Or(shielded(undo)(ctx, f), err)
			}
		}()
		return p(ctx, f)
	}
}

func finally(p, cleanup program) program {
	return func(ctx context.Context, f *flow) (err error) {
		defer func() { err = errors.Join(err, shielded(cleanup)(ctx, f)) }()
		return p(ctx, f)
	}
}

// numbered returns count programs, which get the names a0, a1 and so on.
func numbered(count int, build func(name string) program) (programs []program) {
	for i := range count {
		programs = append(programs, build(fmt.Sprint("a", i)))
	}
	return programs
}
