package guides_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestSteps_ReplaySkipsTheCharge(t *testing.T) {
	charges := 0
	charge := func(context.Context, Order) (string, error) {
		charges++
		return "paid", nil
	}
	ship := func(_ context.Context, order Order, address string) (string, error) {
		return order.Item + " to " + address, nil
	}
	setup := func(w *work.Worker) {
		// region order
		work.HandleWorkflow(w, "order", func(ctx context.Context, run *work.Run, order Order) (string, error) {
			_, err := work.Do(ctx, run, "charge", func(ctx context.Context) (string, error) {
				return charge(ctx, order)
			})
			if err != nil {
				return "", err
			}
			address, err := work.OnSignal[string](ctx, run, "address").Await(ctx) // for days, without a worker
			if err != nil {
				return "", err
			}
			return work.Do(ctx, run, "ship", func(ctx context.Context) (string, error) {
				return ship(ctx, order, address)
			})
		})
		// endregion
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		ctx := t.Context()
		job := must(work.Submit(ctx, c, "order", Order{"tea", 250}))
		time.Sleep(time.Minute) // on the fake clock
		// region signal
		err := work.Signal(ctx, c, job.ID, "address", "12 Main Street")
		// endregion
		check(t, err)
		wantResult(t, c, job, "tea to 12 Main Street")
		if charges != 1 {
			t.Errorf("%d charges, want 1", charges)
		}
	})
}

func TestSteps_LoopGetsEverySignal(t *testing.T) {
	setup := func(w *work.Worker) {
		// region cart
		work.HandleWorkflow(w, "shopping-cart", func(ctx context.Context, run *work.Run, items []string) ([]string, error) {
			for turn := 0; ; turn++ {
				ctx := work.Scope(ctx, fmt.Sprint("turn ", turn))
				add := work.OnSignal[string](ctx, run, "add")
				checkout := work.OnSignal[bool](ctx, run, "checkout")
				if next, err := work.Select(ctx, add, checkout); err != nil || next == checkout {
					return items, err
				}
				item, err := add.Await(ctx)
				if err != nil {
					return nil, err
				}
				items = append(items, item)
			}
		}, work.KeepInMemory())
		// endregion
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		ctx := t.Context()
		job := must(work.Submit(ctx, c, "shopping-cart", []string{}))
		check(t, work.Signal(ctx, c, job.ID, "add", "tea"))
		check(t, work.Signal(ctx, c, job.ID, "add", "jam"))
		check(t, work.Signal(ctx, c, job.ID, "checkout", true))
		wantResult(t, c, job, []string{"tea", "jam"})
	})
}

func TestSteps_Loop(t *testing.T) {
	const pollInterval = time.Minute
	polls := 0
	hasArrived := func(context.Context) (bool, error) {
		polls++
		return polls == 3, nil
	}
	track := func(ctx context.Context, run *work.Run) error {
		// region loop
		for poll := 0; ; poll++ {
			ctx := work.Scope(ctx, fmt.Sprint("poll ", poll)) // with "=", the scopes would nest
			arrived, err := work.Do(ctx, run, "track", hasArrived)
			if err != nil || arrived {
				return err
			}
			if _, err := work.Timer(ctx, run, "pause", pollInterval).Await(ctx); err != nil {
				return err
			}
		}
		// endregion
	}
	handler := func(ctx context.Context, run *work.Run, _ any) (int, error) {
		err := track(ctx, run)
		return polls, err
	}
	worktest.Run(t, handling("track", handler), func(t *testing.T, c work.Registry) {
		wantResult(t, c, must(work.Submit(t.Context(), c, "track", nil)), 3)
	})
}

func TestSteps_Fallback(t *testing.T) {
	payByCard := func(context.Context) (string, error) { return "", work.Fail("declined", nil) }
	payByWallet := func(context.Context) (string, error) { return "wallet", nil }
	handler := func(ctx context.Context, run *work.Run, _ any) (string, error) {
		// region fallback
		payment, err := work.Do(ctx, run, "card", payByCard, work.StepAttempts(5), work.StepTimeout(time.Minute))
		if failed, ok := errors.AsType[*work.StepError](err); ok && failed.Code == "declined" {
			return work.Do(ctx, run, "wallet", payByWallet)
		}
		return payment, err
		// endregion
	}
	worktest.Run(t, handling("checkout", handler), func(t *testing.T, c work.Registry) {
		wantResult(t, c, must(work.Submit(t.Context(), c, "checkout", nil)), "wallet")
	})
}

func TestSteps_Map(t *testing.T) {
	download := func(_ context.Context, url string) (string, error) { return "page " + url, nil }
	handler := func(ctx context.Context, run *work.Run, urls []string) ([]string, error) {
		// region map
		return work.Map(ctx, run, "pages", urls, 8, func(ctx context.Context, url string) (string, error) {
			return work.Do(ctx, run, "fetch", func(ctx context.Context) (string, error) {
				return download(ctx, url)
			})
		})
		// endregion
	}
	worktest.Run(t, handling("crawl", handler), func(t *testing.T, c work.Registry) {
		job := must(work.Submit(t.Context(), c, "crawl", []string{"a", "b"}))
		wantResult(t, c, job, []string{"page a", "page b"})
	})
}

func TestSteps_OnceIsNotRetried(t *testing.T) {
	wires := 0
	wire := func(context.Context) (string, error) {
		wires++
		return "", errors.New("connection reset")
	}
	handler := func(ctx context.Context, run *work.Run, _ any) (string, error) {
		reference, err := work.Do(ctx, run, "wire", wire, work.StepOnce())
		return reference, err
	}
	worktest.Run(t, handling("payout", handler), func(t *testing.T, c work.Registry) {
		awaitFailure(t, c, must(work.Submit(t.Context(), c, "payout", nil)))
		if wires != 1 {
			t.Errorf("%d transfers, want 1", wires)
		}
	})
}
