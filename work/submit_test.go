package work_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// TestSubmit_IsIdempotent: the same job is answered, and of another one it is
// said what differs.
func TestSubmit_IsIdempotent(t *testing.T) {
	type email struct{ To, Subject string }
	r := memory.New()
	first, err := work.Submit(t.Context(), r, "email", email{"ann", "hello"}, work.ID("p"))
	check(t, err)
	again, err := work.Submit(t.Context(), r, "email", email{"ann", "hello"}, work.ID("p"), work.After(time.Hour), work.CausedBy("q"))
	if err != nil || again.ID != first.ID {
		t.Errorf("%+v, %v", again, err)
	}
	for _, test := range []struct {
		kind  string
		input any
		opts  []work.Option
		says  string
	}{
		{"email", email{"ann", "bye"}, nil, `input field "Subject" is "hello", not "bye"`},
		{"email", map[string]string{"To": "ann"}, nil, `input field "Subject" is "hello", not missing`},
		{"email", "ann", nil, `its input is {"To":"ann","Subject":"hello"}, not "ann"`},
		{"fax", email{"ann", "hello"}, nil, `its kind is "email", not "fax"`},
		{"email", email{"ann", "hello"}, []work.Option{work.Once()}, `it is rerunnable, not owner_bound`},
	} {
		_, err := work.Submit(t.Context(), r, test.kind, test.input, append(test.opts, work.ID("p"))...)
		if !errors.Is(err, registry.ErrAlreadyExists) || !strings.Contains(err.Error(), test.says) {
			t.Errorf("%v, want %q", err, test.says)
		}
	}
	minted, err := work.Submit(t.Context(), r, "email", nil)
	another, err2 := work.Submit(t.Context(), r, "email", nil)
	if err != nil || err2 != nil || minted.ID == another.ID || !strings.HasPrefix(minted.ID, "email-") {
		t.Errorf("%+v and %+v, %v, %v", minted, another, err, err2)
	}
}

// TestJobs_CanBeObserved: each change of a job is seen, and lists have the jobs.
func TestJobs_CanBeObserved(t *testing.T) {
	handle := func(w *work.Worker) {
		work.Handle(w, "email", func(ctx context.Context, run *work.Run, in string) (string, error) {
			if err := run.Progress("half"); err != nil {
				return "", err
			}
			_, err := work.Timer(ctx, run, "pause", time.Hour).Await(ctx)
			return in, err
		})
	}
	worktest.Run(t, handle, func(t *testing.T, r work.Registry) {
		_, err := work.Submit(t.Context(), r, "email", "hello", work.ID("p"), work.After(time.Minute))
		check(t, err)
		_, err = work.Submit(t.Context(), r, "fax", nil)
		check(t, err)
		var seen []string
		for job, err := range work.Watch(t.Context(), r, "p") {
			check(t, err)
			seen = append(seen, fmt.Sprintf("%s %s %t", job.State, string(job.Progress), job.Runs.Parked != nil))
		}
		if first, last := seen[0], seen[len(seen)-1]; first != "running  false" || last != `completed "half" false` || !slices.Contains(seen, `running "half" true`) {
			t.Errorf("%q", seen)
		}
		for _, err := range work.Watch(t.Context(), r, "typo") {
			if !errors.Is(err, registry.ErrNotFound) {
				t.Errorf("of an unknown job: %v", err)
			}
		}
		for job, err := range work.List(t.Context(), r, registry.ProcessListFilter{Kind: "email"}) {
			if err != nil || job.ID != "p" {
				t.Errorf("%+v, %v", job, err)
			}
		}
	})
}

func TestSubmit_RejectsInvalidJobs(t *testing.T) {
	r := memory.New()
	for field, submit := range map[string]func() (work.Job, error){
		"input":           func() (work.Job, error) { return work.Submit(t.Context(), r, "email", func() {}) },
		"policy.priority": func() (work.Job, error) { return work.Submit(t.Context(), r, "email", 1, work.Priority(200)) },
	} {
		if _, err := submit(); !errors.Is(err, registry.ErrInvalidArgument) || registry.AsError(err).Fields.Field != field {
			t.Errorf("%s: %v", field, err)
		}
	}
}

// TestSubmit_DispatchOrder: by priority, then by age.
// Covers G10.
func TestSubmit_DispatchOrder(t *testing.T) {
	var ran []string
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "email", func(_ context.Context, run *work.Run, _ any) (any, error) {
			ran = append(ran, run.ID())
			return nil, nil
		})
	}, func(t *testing.T, r work.Registry) {
		for i, priority := range []uint8{0, 5, 0, 5, 9} {
			_, err := work.Submit(t.Context(), r, "email", nil, work.ID(fmt.Sprint(i)), work.Priority(priority), work.After(time.Minute))
			check(t, err)
		}
		time.Sleep(2 * time.Minute)
	}, work.WithConcurrency(1))
	if got := strings.Join(ran, " "); got != "4 1 3 0 2" {
		t.Errorf("they ran in the order %s", got)
	}
}

// TestSubmit_JobLimits: the cluster keeps to them, and the last cause is told.
func TestSubmit_JobLimits(t *testing.T) {
	for _, test := range []struct {
		name    string
		limit   work.Option
		handler func(ctx context.Context) error
		code    string
		after   time.Duration
	}{
		{"attempts", work.Attempts(3), func(context.Context) error { return errors.New("no route") }, work.FailureHandler, 3 * time.Second},
		{"a panic counts as one", work.Attempts(1), func(context.Context) error { panic("boom") }, work.FailurePanic, 0},
		{"all of it", work.Timeout(time.Minute), func(context.Context) error { return errors.New("no route") }, registry.FailureTimeout, time.Minute},
	} {
		t.Run(test.name, func(t *testing.T) {
			worktest.Run(t, func(w *work.Worker) {
				work.Handle(w, "email", func(ctx context.Context, _ *work.Run, _ any) (any, error) { return nil, test.handler(ctx) })
			}, func(t *testing.T, r work.Registry) {
				submitted := time.Now()
				submit(t, r, "email", nil, test.limit)
				_, err := work.Await[any](aDay(t), r, "email")
				var failed *work.Failure
				if !errors.As(err, &failed) || failed.Code != test.code {
					t.Errorf("it ended with %v, want %s", err, test.code)
				}
				if took := time.Since(submitted); took < test.after || took > test.after+35*time.Second {
					t.Errorf("it ended after %v", took)
				}
			})
		})
	}
}

// TestRetry_SkipsPermanentErrors: whatever the policy says.
func TestRetry_SkipsPermanentErrors(t *testing.T) {
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "email", func(context.Context, *work.Run, any) (any, error) {
			return nil, work.Fail("no_such_address", errors.New("550"))
		})
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "email", nil)
		_, err := work.Await[any](aDay(t), r, "email")
		var failed *work.Failure
		if !errors.As(err, &failed) || failed.Code != "no_such_address" || failed.Message != "550" {
			t.Errorf("it ended with %v", err)
		}
		if job, err := work.Status(t.Context(), r, "email"); err != nil || job.Runs.Attempts != 1 {
			t.Errorf("%+v, %v", job, err)
		}
	})
}

// TestSchedules: each time has one job, although two workers have the schedule.
func TestSchedules(t *testing.T) {
	slowtest.Mark(t)
	var mu sync.Mutex // two jobs are due at the same time
	var ran []string
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "report", func(_ context.Context, run *work.Run, region string) (any, error) {
			mu.Lock()
			defer mu.Unlock()
			ran = append(ran, run.ID()+" "+region+time.Now().UTC().Format(" 15:04"))
			return nil, nil
		})
		work.Schedule(w, "nightly", "0 3 * * *", "report", "north")
		work.Schedule(w, "nightly", "0 3 * * *", "report", "north")
		work.Schedule(w, "often", "@every 10h", "report", "south")
		work.Schedule(w, "berlin", "TZ=Europe/Berlin 0 3 * * *", "report", "east")
	}, func(t *testing.T, r work.Registry) {
		time.Sleep(24*time.Hour + time.Minute)
		if counts, err := r.WorkCounts(t.Context()); err != nil || len(counts) != 0 {
			t.Errorf("jobs are there before their time: %+v, %v", counts, err)
		}
	})
	// The bubble begins at midnight UTC of 2000-01-01.
	want := []string{
		"nightly-20000101T030000Z north 03:00", "often-20000101T120000Z south 12:00", "often-20000101T220000Z south 22:00",
	}
	slices.Sort(ran[:2]) // at the same time
	want = append([]string{"berlin-20000101T020000Z east 02:00", "often-20000101T020000Z south 02:00"}, want...)
	if got := strings.Join(ran, "\n"); got != strings.Join(want, "\n") {
		t.Errorf("these ran:\n%s\nwant:\n%s", got, strings.Join(want, "\n"))
	}
}

func TestSchedule_RejectsInvalidTimes(t *testing.T) {
	for _, spec := range []string{"", "every day", "0 0 31 2 *", "@triggered", "@every_start 1h", "61 * * * *"} {
		w := work.NewWorker(memory.New())
		work.Handle(w, "report", func(context.Context, *work.Run, any) (any, error) { return nil, nil })
		work.Schedule(w, "x", spec, "report", nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		if err := w.Run(ctx); !errors.Is(err, registry.ErrInvalidArgument) {
			t.Errorf("%q: %v", spec, err)
		}
		cancel()
	}
}

// A job that an older release stored keeps running, and gets the event types that it lacks.
func TestSubmit_RepeatAddsEventTypes(t *testing.T) {
	r := memory.New()
	older := registry.ProcessRegistration{
		ID: "old", Identity: registry.ProcessIdentity{Kind: "email"}, Disposition: registry.Rerunnable, Fencing: registry.FencingRequired,
		Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`1`)},
	}
	if _, err := r.RegisterProcess(t.Context(), older); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if _, err := work.Submit(t.Context(), r, "email", 1, work.ID("old")); err != nil {
			t.Fatal(err)
		}
	}
	if err := work.Signal(t.Context(), r, "old", "go", nil); err != nil {
		t.Errorf("a signal to it: %v", err)
	}
}

func TestAttemptTimeout_NegativeMeansNone(t *testing.T) {
	var r registry.ProcessRegistration
	for _, opt := range []work.Option{work.AttemptTimeout(-1), work.Backoff(time.Second, -1)} {
		opt(&r)
	}
	if r.Policy.AttemptMs != 0 || r.Policy.Backoff != (registry.Backoff{FirstMs: 1000}) {
		t.Errorf("the policy is %+v", r.Policy)
	}
}

type noJSON struct{}

func (noJSON) MarshalJSON() ([]byte, error) { panic("as the test wants it") }

// TestSubmitAll_PanicsWhereItWasCalled: elsewhere it would end the program.
func TestSubmitAll_PanicsWhereItWasCalled(t *testing.T) {
	defer func() {
		if cause := recover(); cause != "as the test wants it" {
			t.Errorf("the caller recovers from %v", cause)
		}
	}()
	submissions := make([]work.Submission, 100)
	for i := range submissions {
		submissions[i] = work.Submission{Kind: "k", Input: noJSON{}}
	}
	_, err := work.SubmitAll(t.Context(), memory.New(), submissions)
	t.Errorf("it returned %v", err)
}
