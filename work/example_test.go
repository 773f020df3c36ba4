package work_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

type (
	Order   struct{ Item, Card string }
	Receipt struct{ ID string }
)

func charge(context.Context, string, Order) (string, error) { return "payment-1", nil }

func send(context.Context, Order) (Receipt, error) { return Receipt{"r-1"}, nil }

// A worker that ends cleanly: it needs a cluster, so it is compiled only.
func ExampleWorker_Run() {
	_ = func(c *client.Client, handle func(*work.Worker)) error {
		w := work.NewWorker(c, work.WithConcurrency(20))
		handle(w)
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		return w.Run(ctx) // after a signal, handlers have ten seconds to finish
	}
}

// A job that waits for days occupies no worker. Here the signal has already arrived.
func ExampleDo() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	r := memory.New()
	w := work.NewWorker(r)
	work.Handle(w, "order", func(ctx context.Context, run *work.Run, in Order) (Receipt, error) {
		payment, err := work.Do(ctx, run, "charge", func(ctx context.Context) (string, error) {
			return charge(ctx, work.IdempotencyKey(ctx), in)
		}, work.StepAttempts(5), work.StepTimeout(time.Minute))
		if err != nil {
			return Receipt{}, err
		}
		approved, err := work.OnSignal[bool](ctx, run, "approve").Await(ctx) // for days, without a worker
		if err != nil {
			return Receipt{}, err
		}
		if !approved {
			return Receipt{}, work.Fail("rejected", fmt.Errorf("%s has to be refunded", payment))
		}
		return send(ctx, in)
	})
	go w.Run(ctx)
	job, err := work.Submit(ctx, r, "order", Order{Item: "tea"})
	if err != nil {
		fmt.Println(err)
	}
	if err := work.Signal(ctx, r, job.ID, "approve", true); err != nil {
		fmt.Println(err)
	}
	fmt.Println(work.Await[Receipt](ctx, r, job.ID))
	// Output: {r-1} <nil>
}

// A fallback is safe only for a failure that is known to have had no effect.
func ExampleStepError() {
	_ = func(ctx context.Context, run *work.Run, payByCard, payByWallet func(context.Context) (Receipt, error)) (Receipt, error) {
		receipt, err := work.Do(ctx, run, "card", payByCard) // returns work.Fail("declined", err)
		if failed, ok := errors.AsType[*work.StepError](err); ok && failed.Code == "declined" {
			receipt, err = work.Do(ctx, run, "wallet", payByWallet)
		}
		return receipt, err
	}
}

// Each iteration has its own "charge" and its own "pause".
func ExampleScope() {
	_ = func(ctx context.Context, run *work.Run, customers []string, bill func(context.Context, string) (Receipt, error)) error {
		for _, customer := range customers {
			ctx := work.Scope(ctx, customer)
			if _, err := work.Do(ctx, run, "charge", func(ctx context.Context) (Receipt, error) { return bill(ctx, customer) }); err != nil {
				return err
			}
			if _, err := work.Timer(ctx, run, "pause", time.Hour).Await(ctx); err != nil {
				return err
			}
		}
		return nil
	}
}

// Only jobs that have not passed this point get the new step.
func ExampleVersion() {
	_ = func(ctx context.Context, run *work.Run, sendReminder func(context.Context) (bool, error)) error {
		version, err := work.Version(ctx, run, "add reminder", 1)
		if err == nil && version >= 1 {
			_, err = work.Do(ctx, run, "remind", sendReminder)
		}
		return err
	}
}

// A test that a changed handler still fits the journal of a real job.
func Example_replay() {
	_ = func(t *testing.T, handle func(*work.Worker)) {
		history, err := os.ReadFile("testdata/order.json")
		if err != nil {
			t.Fatal(err)
		}
		if err := worktest.Replay(t, history, handle).Err(); err != nil {
			t.Error(err)
		}
	}
}

// An answer counts only for the question whose number it has. A real service would mail a link
// with that number.
func ExampleQuestion() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	r := memory.New()
	mailed := make(chan uint64, 1)
	mailLink := func(_ context.Context, number uint64) error { mailed <- number; return nil }
	w := work.NewWorker(r)
	work.Handle(w, "order", func(ctx context.Context, run *work.Run, in Order) (string, error) {
		approved, err := work.Question[bool](ctx, run, "approve", 48*time.Hour, mailLink).Await(ctx)
		if errors.Is(err, work.ErrNoAnswer) {
			return "not approved in time", nil
		}
		return fmt.Sprint("approved: ", approved), err
	})
	go w.Run(ctx)
	job, err := work.Submit(ctx, r, "order", Order{Item: "tea"})
	if err != nil {
		fmt.Println(err)
	}
	if err := work.Answer(ctx, r, job.ID, <-mailed, true); err != nil {
		fmt.Println(err)
	}
	fmt.Println(work.Await[string](ctx, r, job.ID))
	// Output: approved: true <nil>
}

// The options of a job, and a schedule.
func ExampleSubmit() {
	_ = func(ctx context.Context, c *client.Client, w *work.Worker, order Order) error {
		_, err := work.Submit(ctx, c, "order", order,
			work.ID("order-17"),                       // again with the same input: the same job
			work.After(time.Minute), work.Priority(5), // later, but then before others
			work.Attempts(3), work.Backoff(time.Second, time.Hour),
			work.AttemptTimeout(10*time.Minute), work.Timeout(24*time.Hour),
			work.Label("customer", "ann"))
		work.Schedule(w, "nightly", "0 3 * * *", "report", "yesterday") // each day at 03:00 UTC
		return err
	}
}

// A schedule with more to choose.
func ExampleAddSchedule() {
	_ = func(w *work.Worker) {
		work.AddSchedule(w, work.ScheduleSpec{
			Name: "nightly", Times: "0 3 * * *", Kind: "report", Input: "yesterday", Options: []work.Option{work.Timeout(time.Hour)},
			Missed:  1,                    // make up the last missed time only
			Overlap: registry.OverlapSkip, // no job while the last one runs
		})
	}
}

// A test that passes an hour in a moment.
func ExampleRetry() {
	_ = func(t *testing.T, handle func(*work.Worker)) {
		worktest.Run(t, handle, func(t *testing.T, r work.Registry) {
			job, err := work.Submit(t.Context(), r, "order", Order{Item: "tea"})
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Hour) // passes at once
			if job, err = work.Status(t.Context(), r, job.ID); err != nil || job.Runs.Failures != 0 {
				t.Errorf("%+v, %v", job, err)
			}
		})
	}
}
