package work_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// TestQuestion_RepeatedAnswerDoesNotAnswerTheNextQuestion: it comes when that one is open.
// Covers G24.
func TestQuestion_RepeatedAnswerDoesNotAnswerTheNextQuestion(t *testing.T) {
	var mails chan uint64
	worktest.Run(t, func(w *work.Worker) {
		mails = make(chan uint64, 10)
		work.Handle(w, "order", func(ctx context.Context, run *work.Run, _ any) (string, error) {
			answers := ""
			for i := range 2 {
				ctx := work.Scope(ctx, fmt.Sprint(i))
				answer, err := work.Question[string](ctx, run, "approve", time.Hour, func(_ context.Context, number uint64) error { mails <- number; return nil }).Await(ctx)
				if err != nil {
					return "", err
				}
				answers += answer
			}
			return answers, nil
		})
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "order", nil)
		first := <-mails
		check(t, work.Answer(t.Context(), r, "order", first, "yes, "))
		second := <-mails
		for _, number := range []uint64{first, second + 1} {
			if err := work.Answer(t.Context(), r, "order", number, "yes, "); !errors.Is(err, work.ErrQuestionClosed) {
				t.Errorf("an answer to question %d: %v", number, err)
			}
		}
		check(t, work.Signal(t.Context(), r, "order", "approve", "a signal"))
		time.Sleep(time.Minute)
		if job, err := work.Status(t.Context(), r, "order"); err != nil || job.Runs.Parked == nil {
			t.Errorf("the job does not wait any more: %+v, %v", job, err)
		}
		check(t, work.Answer(t.Context(), r, "order", second, "really"))
		mustResult(t, r, "order", "yes, really")
		if err := work.Answer(t.Context(), r, "order", second, "no"); !errors.Is(err, registry.ErrTerminal) {
			t.Errorf("an answer to a job that has ended: %v", err)
		}
		if len(mails) != 0 {
			t.Errorf("%d questions were sent again", len(mails))
		}
	})
}

// TestQuestion_HasItsOwnTimeout: then it is closed, and the job goes on.
func TestQuestion_HasItsOwnTimeout(t *testing.T) {
	var number chan uint64
	worktest.Run(t, func(w *work.Worker) {
		number = make(chan uint64, 1)
		work.Handle(w, "order", func(ctx context.Context, run *work.Run, _ any) (string, error) {
			_, err := work.Question[string](ctx, run, "approve", time.Hour, func(_ context.Context, n uint64) error { number <- n; return nil }).Await(ctx)
			if errors.Is(err, work.ErrNoAnswer) {
				return work.OnSignal[string](ctx, run, "phone").Await(ctx)
			}
			return "", err
		})
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "order", nil)
		time.Sleep(time.Hour - time.Minute)
		if job, err := work.Status(t.Context(), r, "order"); err != nil || job.Runs.Attempts != 1 {
			t.Errorf("before its time is over: %+v, %v", job, err)
		}
		time.Sleep(2 * time.Minute)
		if err := work.Answer(t.Context(), r, "order", <-number, "yes"); !errors.Is(err, work.ErrQuestionClosed) {
			t.Errorf("an answer that comes late: %v", err)
		}
		check(t, work.Signal(t.Context(), r, "order", "phone", "no"))
		mustResult(t, r, "order", "no")
	})
}

// TestQuestion_SendFails keeps its number, and is sent again.
func TestQuestion_SendFails(t *testing.T) {
	var sent []uint64
	var asked chan uint64
	var answered chan struct{}
	worktest.Run(t, func(w *work.Worker) {
		asked, answered = make(chan uint64), make(chan struct{})
		work.Handle(w, "order", func(ctx context.Context, run *work.Run, _ any) (*bool, error) {
			return work.Question[*bool](ctx, run, "approve", time.Hour, func(_ context.Context, number uint64) error {
				if sent = append(sent, number); len(sent) == 1 {
					return errors.New("the mail server is busy")
				}
				asked <- number
				<-answered // sooner than the mail server
				return nil
			}).Await(ctx)
		})
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "order", nil)
		check(t, work.Answer(t.Context(), r, "order", <-asked, nil))
		answered <- struct{}{}
		mustResult[*bool](t, r, "order", nil)
	})
	if len(sent) != 2 || sent[0] != sent[1] {
		t.Errorf("sent: %v", sent)
	}
}

func TestQuestion_StepInsideSendIsExplained(t *testing.T) {
	play(t, func(ctx context.Context, s script) (any, error) {
		return work.Question[bool](ctx, s.run, "approve", time.Hour, func(ctx context.Context, _ uint64) error { return s.do(ctx, "mail", nil) }).Await(ctx)
	}, func(s *scenario) {
		s.fails(work.FailureInvalidStep, "is inside a step")
	})
}
