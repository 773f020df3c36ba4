package work_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// scenario is one job, "job", with its effects on the outside world and its worker's log.
type scenario struct {
	*testing.T
	r work.Registry
	// deployed tells a handler to behave as newer code, or a provider to be back.
	deployed atomic.Bool
	// options are those of the handler, and runs counts how often it has been called.
	options []work.HandlerOption
	runs    atomic.Int64

	mu      sync.Mutex
	effects []string
	log     strings.Builder
}

// script is a handler's view of its scenario.
type script struct {
	*scenario
	run *work.Run
}

type scenarioHandler func(ctx context.Context, s script) (any, error)

func play(t *testing.T, handler scenarioHandler, test func(s *scenario), opts ...work.Option) {
	t.Helper()
	new(scenario).play(t, handler, test, opts...)
}

// playStrict declares a version.
func playStrict(t *testing.T, handler scenarioHandler, test func(s *scenario), opts ...work.Option) {
	t.Helper()
	s := &scenario{options: []work.HandlerOption{work.HandlerVersion(1)}}
	s.play(t, handler, test, opts...)
}

// playBoth plays a scenario without and with a version.
func playBoth(t *testing.T, handler scenarioHandler, test func(s *scenario), opts ...work.Option) {
	t.Run("without a version", func(t *testing.T) { play(t, handler, test, opts...) })
	t.Run("with a version", func(t *testing.T) { playStrict(t, handler, test, opts...) })
}

func (s *scenario) play(t *testing.T, handler scenarioHandler, test func(s *scenario), opts ...work.Option) {
	t.Helper()
	worktest.Run(t, s.setup(handler), func(t *testing.T, r work.Registry) {
		s.T, s.r = t, r
		submit(t, r, "job", nil, opts...)
		test(s)
	}, work.WithLogger(slog.New(slog.NewTextHandler(s, nil))))
}

func (s *scenario) setup(handler scenarioHandler) func(*work.Worker) {
	return func(w *work.Worker) {
		work.HandleWith(w, "job", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			s.runs.Add(1)
			return handler(ctx, script{s, run})
		}, s.options...)
	}
}

func (s *scenario) Write(line []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.Write(line)
}

// note records an effect, and returns how often it has happened.
func (s *scenario) note(effect string) (times int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.effects = append(s.effects, effect)
	for _, earlier := range s.effects {
		if earlier == effect {
			times++
		}
	}
	return times
}

// effect returns a step's function that has an effect, and returns its name or err.
func (s *scenario) effect(name string, err error) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		s.note(name)
		if err != nil {
			return "", err
		}
		return name, nil
	}
}

// do runs a step whose effect is its name.
func (s script) do(ctx context.Context, name string, fails error, opts ...work.StepOption) error {
	_, err := work.Do(ctx, s.run, name, s.effect(name, fails), opts...)
	return err
}

// down is the error of a provider until the deploy.
func (s *scenario) down() error {
	if s.deployed.Load() {
		return nil
	}
	return work.Fail("down", errors.New("503"))
}

// nap suspends the job, so that the handler is replayed.
func (s script) nap(ctx context.Context) error {
	_, err := work.Timer(ctx, s.run, "nap", time.Minute).Await(ctx)
	return err
}

// shortNap ends before the fallback wake of a suspension, so it always costs one replay.
func (s script) shortNap(ctx context.Context) error {
	_, err := work.Timer(ctx, s.run, "nap", 25*time.Second).Await(ctx)
	return err
}

func (s script) listen(ctx context.Context, name string) error {
	_, err := work.OnSignal[any](ctx, s.run, name).Await(ctx)
	return err
}

func (s *scenario) signal(name string, value any) {
	s.Helper()
	check(s.T, work.Signal(s.Context(), s.r, "job", name, value))
}

func (s *scenario) record() registry.ProcessRecord {
	s.Helper()
	record, err := s.r.GetProcess(s.Context(), "job")
	check(s.T, err)
	return record
}

// suspends lets the job run until it waits.
func (s *scenario) suspends() registry.ProcessRuns {
	s.Helper()
	time.Sleep(10 * time.Second)
	record := s.record()
	if record.Runs.Parked == nil {
		s.Fatalf("the job is not suspended: %+v %+v\n%s", record.Status.AwaitOutput, record.Runs, s.logged())
	}
	return record.Runs
}

func (s *scenario) await() (any, error) {
	ctx, cancel := context.WithTimeout(s.Context(), 2*time.Hour)
	defer cancel()
	return work.Await[any](ctx, s.r, "job")
}

func (s *scenario) completes(result string) {
	s.Helper()
	if got, err := s.await(); err != nil || fmt.Sprint(got) != result {
		s.Fatalf("the job ended with %v, %v, want %s\n%s", got, err, result, s.logged())
	}
}

func (s *scenario) fails(code, message string) {
	s.Helper()
	got, err := s.await()
	if failure, ok := errors.AsType[*work.Failure](err); !ok || failure.Code != code || !strings.Contains(failure.Error(), message) {
		s.Fatalf("the job ended with %v, %v, want the code %q and the text %q", got, err, code, message)
	}
}

func (s *scenario) did(effects string) {
	s.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := strings.Join(s.effects, " "); got != effects {
		s.Errorf("the effects are %q, want %q", got, effects)
	}
}

func (s *scenario) ran(attempts, failures uint64) {
	s.Helper()
	if runs := s.record().Runs; runs.Attempts != attempts || runs.Failures != failures {
		s.Errorf("%d attempts and %d failures, want %d and %d", runs.Attempts, runs.Failures, attempts, failures)
	}
}

func (s *scenario) logged() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.String()
}

func (s *scenario) logs(text string, times int) {
	s.Helper()
	if log := s.logged(); strings.Count(log, text) != times {
		s.Errorf("the log does not have %q %d times:\n%s", text, times, log)
	}
}

func (s *scenario) warns(text string) {
	s.Helper()
	if warnings := s.record().Runs.Warnings; !strings.Contains(strings.Join(warnings, "\n"), text) {
		s.Errorf("the job's warnings are %q, want %q", warnings, text)
	}
}

// resume continues the job after the deploy.
func (s *scenario) resume(how registry.Continuation) error {
	s.deployed.Store(true)
	_, err := s.r.(registry.Lives).ContinueProcess(s.Context(), "job", how)
	return err
}

func (s *scenario) history() []byte {
	s.Helper()
	events, err := registry.Collect(s.Context(), func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return s.r.EventsAfter(ctx, "job", 0, page)
	})
	check(s.T, err)
	text, err := json.Marshal(journal.History{Record: s.record(), Events: events})
	check(s.T, err)
	return text
}

// asGroup runs each function in a branch. The first error cancels the others, and is returned.
func (s script) asGroup(ctx context.Context, functions ...func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var first error
	var branches []*work.Future[any]
	for _, function := range functions {
		branches = append(branches, work.Go(ctx, s.run, func(ctx context.Context) (any, error) {
			if err := function(ctx); err != nil && first == nil {
				first = err
				cancel()
			}
			return nil, nil
		}))
	}
	_, err := work.All(context.WithoutCancel(ctx), branches...)
	if err != nil {
		return err
	}
	return first
}

// slow returns a step's function that has its effect, and then waits for the response.
func (s *scenario) slow(name string, d time.Duration) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		s.note(name)
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-time.After(d):
			return name, nil
		}
	}
}

// sleepUnlessDone passes time on the fake clock, and reports whether ctx is still live.
func sleepUnlessDone(ctx context.Context, d time.Duration) bool {
	if d > 0 {
		select {
		case <-ctx.Done():
		case <-time.After(d):
		}
	}
	return ctx.Err() == nil
}

func codeOf(err error) string {
	if failed, ok := errors.AsType[*work.StepError](err); ok {
		return failed.Code
	}
	return fmt.Sprint(err)
}
