package work_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// outage is the story of the job "job", whose provider is away until the job goes on.
type outage struct {
	*testing.T
	r    work.Registry
	back atomic.Bool

	mu sync.Mutex
	// effects has the steps that ran, and warnings the log.
	effects  []string
	warnings strings.Builder
}

type outageHandler = func(ctx context.Context, o *outage, run *work.Run) error

func runOutage(t *testing.T, handler outageHandler, story func(o *outage), opts ...work.Option) {
	o := new(outage)
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ int) (int, error) { return 1, handler(ctx, o, run) })
		work.Handle(w, "child", func(ctx context.Context, run *work.Run, _ int) (int, error) {
			return 1, errors.Join(o.step(ctx, run, "reserve"), o.provider())
		})
	}, func(t *testing.T, r work.Registry) {
		o.T, o.r = t, r
		if _, err := work.Submit(t.Context(), r, "job", 0, append(opts, work.ID("job"), work.Attempts(2))...); err != nil {
			t.Fatal(err)
		}
		story(o)
	}, work.WithLogger(slog.New(slog.NewTextHandler(o, nil))))
}

func (o *outage) Write(line []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.warnings.Write(line)
}

func (o *outage) provider() error {
	if o.back.Load() {
		return nil
	}
	return work.Code("down", errors.New("503"))
}

func (o *outage) step(ctx context.Context, run *work.Run, name string) error {
	_, err := work.Do(ctx, run, name, func(context.Context) (map[string]int, error) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.effects = append(o.effects, run.ID()+":"+name)
		return map[string]int{"cents": 250}, nil
	})
	return err
}

func (o *outage) awaitChild(ctx context.Context, run *work.Run) error {
	_, err := work.Submit(ctx, o.r, "child", 0, work.ID("kid"), work.CausedBy(run.ID()), work.Attempts(1))
	if err == nil {
		_, err = work.AwaitChild[int](ctx, run, "kid")
	}
	return err
}

// ends waits for the end of the job, and wants a code, "" for success.
func (o *outage) ends(code string) {
	o.Helper()
	ctx, cancel := context.WithTimeout(o.Context(), time.Hour)
	defer cancel()
	_, err := work.Await[int](ctx, o.r, "job")
	if failure, failed := errors.AsType[*work.Failure](err); failed && failure.Code != code || !failed && (err != nil || code != "") {
		o.Fatalf("the job ended with %v, want the code %q", err, code)
	}
}

func (o *outage) goOn(how registry.Continuation) registry.ContinuePreview {
	o.Helper()
	o.back.Store(true)
	preview, err := o.r.(registry.Lives).PreviewContinue(o.Context(), "job", how)
	if err == nil {
		_, err = o.r.(registry.Lives).ContinueProcess(o.Context(), "job", how)
	}
	if err != nil {
		o.Fatal(err)
	}
	return preview
}

func (o *outage) succeedsWith(effects string) {
	o.Helper()
	o.ends("")
	o.mu.Lock()
	defer o.mu.Unlock()
	if got := strings.Join(o.effects, " "); got != effects {
		o.Errorf("the steps that ran are %q, want %q", got, effects)
	}
}

func TestContinue_DoesNotRepeatCompletedSteps(t *testing.T) {
	for effects, how := range map[string]registry.Continuation{
		"job:pay job:book": {}, "job:pay job:book job:book": {From: "book"}, "job:pay job:book job:pay job:book": {Restart: true},
	} {
		runOutage(t, func(ctx context.Context, o *outage, run *work.Run) error {
			return errors.Join(o.step(ctx, run, "pay"), o.step(ctx, run, "book"), o.provider())
		}, func(o *outage) {
			o.ends("down")
			time.Sleep(2 * time.Minute) // beyond the time limit, which begins anew
			o.goOn(how)
			o.succeedsWith(effects)
		}, work.Timeout(time.Minute))
	}
}

func TestContinue_OldApprovalDoesNotApproveANewDraft(t *testing.T) {
	for code, how := range map[string]registry.Continuation{"": {}, registry.FailureTimeout: {From: "draft"}} {
		runOutage(t, func(ctx context.Context, o *outage, run *work.Run) error {
			drafted := o.step(ctx, run, "draft")
			_, err := work.OnSignal[bool](ctx, run, "approve").Await(ctx)
			return errors.Join(drafted, err, o.provider())
		}, func(o *outage) {
			time.Sleep(time.Second)
			if err := work.Signal(o.Context(), o.r, "job", "approve", true); err != nil {
				o.Fatal(err)
			}
			o.ends("down")
			o.goOn(how)
			o.ends(code)
		}, work.Timeout(time.Minute))
	}
}

func TestContinue_ResumesAFailedChild(t *testing.T) {
	runOutage(t, func(ctx context.Context, o *outage, run *work.Run) error { return o.awaitChild(ctx, run) }, func(o *outage) {
		o.ends(work.FailureHandler)
		if preview := o.goOn(registry.Continuation{}); fmt.Sprint(preview.Children, preview.ChildIDs) != "1 [kid]" {
			o.Errorf("the preview is %+v", preview)
		}
		o.succeedsWith("kid:reserve")
	})
}

func TestContinue_ChildStaysFailedAfterAFallback(t *testing.T) {
	runOutage(t, func(ctx context.Context, o *outage, run *work.Run) error {
		if err := o.awaitChild(ctx, run); err == nil || errors.Is(err, work.ErrWaiting) {
			return err
		}
		return errors.Join(o.step(ctx, run, "pay-elsewhere"), o.provider())
	}, func(o *outage) {
		o.ends("down")
		o.back.Store(true)
		bulks := o.r.(registry.Bulks)
		bulk, err := bulks.StartBulk(o.Context(), registry.BulkSpec{Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Code: "down"}})
		if err != nil {
			o.Fatal(err)
		}
		o.succeedsWith("kid:reserve job:pay-elsewhere")
		if refusals, err := bulks.ListBulkRefusals(o.Context(), bulk.ID, registry.PageRequest{}); fmt.Sprint(refusals.Items) != "[{kid handled job}]" {
			o.Errorf("the refusals are %v, %v", refusals.Items, err)
		}
		if child, err := work.Status(o.Context(), o.r, "kid"); child.State != registry.StateFailed {
			o.Errorf("the child is %s, %v", child.State, err)
		}
	})
}

func TestContinue_ReopensAnUnansweredQuestion(t *testing.T) {
	for code, timeout := range map[string]time.Duration{work.FailureNoAnswer: 0, registry.FailureTimeout: 30 * time.Second} {
		var first atomic.Uint64
		runOutage(t, func(ctx context.Context, _ *outage, run *work.Run) error {
			_, err := work.Question[bool](ctx, run, "ok?", time.Minute, func(_ context.Context, number uint64) error { first.CompareAndSwap(0, number); return nil }).Await(ctx)
			return err
		}, func(o *outage) {
			o.ends(code)
			time.Sleep(time.Minute)
			o.goOn(registry.Continuation{})
			time.Sleep(10 * time.Second)
			if err := work.Answer(o.Context(), o.r, "job", first.Load(), true); err != nil {
				o.Fatal(err)
			}
			o.ends("")
		}, work.Timeout(timeout))
	}
}

func TestContinue_ReportsMismatchedStepsOnce(t *testing.T) {
	runOutage(t, func(ctx context.Context, o *outage, run *work.Run) error {
		if !o.back.Load() {
			return errors.Join(o.step(ctx, run, "slimmer"), o.step(ctx, run, "retyped"), o.provider())
		}
		_, slimmer := work.Do(ctx, run, "slimmer", func(context.Context) (none struct{}, err error) { return none, nil })
		_, retyped := work.Do(ctx, run, "retyped", func(context.Context) (string, error) { return "", nil })
		return errors.Join(slimmer, retyped)
	}, func(o *outage) {
		o.ends("down")
		o.goOn(registry.Continuation{})
		o.ends(work.FailureStepChanged)
		o.goOn(registry.Continuation{From: "retyped"})
		o.ends("")
		o.mu.Lock()
		defer o.mu.Unlock()
		for _, told := range []string{"slimmer", "retyped"} {
			if strings.Count(o.warnings.String(), told) != 1 {
				o.Errorf("the log does not have %s once:\n%s", told, o.warnings.String())
			}
		}
	})
}
