package work_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

type placeKey struct{}

// notingHooks note each operation as an effect when it is over, with the operations around it.
func (s *scenario) notingHooks() work.Hooks {
	begin := func(ctx context.Context, name string) (context.Context, func(work.Outcome, string, error)) {
		place, _ := ctx.Value(placeKey{}).(string)
		place += "/" + name
		return context.WithValue(ctx, placeKey{}, place), func(outcome work.Outcome, code string, err error) {
			if outcome == work.OutcomeFailed && err == nil {
				s.Errorf("%s has failed without an error", place)
			}
			s.note(strings.TrimSuffix(fmt.Sprintf("%s=%s:%s", place, outcome, code), ":"))
		}
	}
	return work.Hooks{
		Submit: func(ctx context.Context, kind string, labels map[string]string) (context.Context, func(work.Job, error)) {
			labels["from"], _ = ctx.Value(placeKey{}).(string)
			return ctx, func(job work.Job, err error) { s.note(fmt.Sprintf("+%s:%v", kind, err == nil && job.ID != "")) }
		},
		Attempt: func(ctx context.Context, run *work.Run) (context.Context, func(work.Outcome, string, error)) {
			if run.Kind() != "job" {
				return ctx, nil
			}
			return begin(ctx, fmt.Sprint(run.Attempt()))
		},
		Step: func(ctx context.Context, _ *work.Run, name string) (context.Context, func(work.Outcome, string, error)) {
			return begin(ctx, name)
		},
	}
}

func TestHooks(t *testing.T) {
	type fn = func(context.Context) (any, error)
	do := func(ctx context.Context, s script, name string, f fn, opts ...work.StepOption) error {
		_, err := work.Do(ctx, s.run, name, f, opts...)
		return err
	}
	nothing := func(context.Context) (any, error) { return nil, nil }
	for name, test := range map[string]struct {
		handler scenarioHandler
		want    string
	}{
		"a replay calls no hook": {func(ctx context.Context, s script) (any, error) {
			_ = do(ctx, s, "a", nothing)
			work.Spawn[any](ctx, s.run, "child", "labels", nil)
			return nil, s.nap(ctx)
		}, "/1/a=completed +labels:true /1=waiting /2=completed"},
		"a child gets the labels of its hook": {func(ctx context.Context, s script) (any, error) {
			labels, err := work.Spawn[any](ctx, s.run, "child", "labels", nil, work.Label("own", "x"), work.After(time.Second)).Await(ctx)
			if err == nil {
				s.note(fmt.Sprint(labels))
			}
			return nil, err
		}, "+labels:true /1=waiting map[from:/1 own:x] /2=completed"},
		"a child that never starts": {func(ctx context.Context, s script) (any, error) {
			work.Spawn[any](ctx, s.run, "child", "labels", nil)
			return work.Spawn[any](ctx, s.run, "child", "labels", nil).Await(ctx)
		}, "+labels:false /1=failed:invalid_step"},
		"SubmitAll in a step": {func(ctx context.Context, s script) (any, error) {
			return nil, do(ctx, s, "a", func(ctx context.Context) (any, error) {
				return work.SubmitAll(ctx, s.r, []work.Submission{{Kind: "labels"}, {Kind: "labels", Options: []work.Option{work.ID("job")}}})
			}, work.StepAttempts(1))
		}, "+labels:true +labels:false /1/a=failed:handler_failed /1=failed:handler_failed"},
		"each run of a step": {func(ctx context.Context, s script) (any, error) {
			errs := []error{work.Snooze(time.Millisecond), work.Code("busy", errors.New("429")), errDeclined}
			return nil, do(ctx, s, "a", func(context.Context) (_ any, err error) {
				err, errs = errs[0], errs[1:]
				return nil, err
			})
		}, "/1/a=waiting /1/a=retried:busy /1/a=failed:declined /1=failed:declined"},
		"a step whose backoff suspends the job": {func(ctx context.Context, s script) (any, error) {
			return nil, do(ctx, s, "a", func(context.Context) (any, error) {
				if s.run.Attempt() == 1 {
					return nil, work.Snooze(time.Minute)
				}
				return nil, nil
			})
		}, "/1/a=waiting /1=waiting /2/a=completed /2=completed"},
		"a step that is interrupted": {func(ctx context.Context, s script) (any, error) {
			ctx, cancel := work.WithTimeout(ctx, s.run, "limit", time.Second)
			defer cancel()
			_ = do(ctx, s, "a", func(ctx context.Context) (any, error) { <-ctx.Done(); return nil, ctx.Err() })
			return nil, nil
		}, "/1/a=cancelled /1=completed"},
		"a panic": {func(ctx context.Context, s script) (any, error) {
			return nil, do(ctx, s, "a", func(context.Context) (any, error) { panic("boom") })
		}, "/1/a=retried:panic /1/a=failed:panic /1=failed:panic"},
		"a result that cannot be encoded": {func(context.Context, script) (any, error) {
			return func() {}, nil
		}, "/1=failed:" + work.FailureOutput},
		"a result that cannot be stored": {func(context.Context, script) (any, error) {
			return strings.Repeat("x", 64<<20), nil
		}, "/1=failed:" + work.FailureOutput},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "a result that cannot be stored" {
				slowtest.Mark(t)
			}
			synctest.Test(t, func(t *testing.T) {
				s := &scenario{T: t, r: memory.New()}
				ctx, stop := context.WithCancel(work.ContextWithHooks(work.ContextWithHooks(t.Context(), s.notingHooks()), work.Hooks{}))
				w := work.NewWorker(s.r, work.WithLogger(slog.New(slog.DiscardHandler)))
				s.setup(test.handler)(w)
				work.Handle(w, "labels", func(_ context.Context, run *work.Run, _ any) (any, error) { return run.Labels(), nil })
				_, err := work.Submit(ctx, s.r, "job", nil, work.ID("job"), work.Attempts(2))
				check(t, err)
				stopped := make(chan error)
				go func() { stopped <- w.Run(ctx) }()
				_, _ = s.await()
				stop()
				check(t, <-stopped)
				s.did("+job:true " + test.want)
			})
		})
	}
}

func TestDo_RecordsTheDurationOfEachRun(t *testing.T) {
	taking := func(d time.Duration, err error) func(context.Context) (any, error) {
		return func(context.Context) (any, error) { time.Sleep(d); return nil, err }
	}
	play(t, func(ctx context.Context, s script) (any, error) {
		_, _ = work.Do(ctx, s.run, "a", taking(time.Second, nil))
		_, _ = work.Do(ctx, s.run, "b", taking(3*time.Second, errors.New("503")), work.StepAttempts(2))
		ctx, cancel := work.WithTimeout(ctx, s.run, "limit", time.Second)
		defer cancel()
		_, _ = work.Do(ctx, s.run, "c", s.slow("c", time.Hour))
		return "done", nil
	}, func(s *scenario) {
		s.completes("done")
		var got []string
		for _, line := range s.lines(journal.KindResult, journal.KindRetry, journal.KindFailure, journal.KindInterrupted) {
			got = append(got, fmt.Sprintf("%s %d", line.Kind, line.TookMs))
		}
		if want := []string{"result 1000", "retry 3000", "failure 3000", "interrupted 1000"}; !slices.Equal(got, want) {
			s.Errorf("got %q, want %q", got, want)
		}
	})
}
