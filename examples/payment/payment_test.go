// Package payment_test shows how to test that a handler does not pay twice when its worker dies.
// Run `go test ./examples/payment`. With CARELESS=1 the test uses a plausible but incorrect
// handler, and fails at the crash points that expose it.
package payment_test

import (
	"context"
	"crypto/rand"
	"os"
	"testing"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

type Order struct {
	Item  string
	Cents int
}

// fakeBank deduplicates payments by idempotency key, like most payment services.
type fakeBank struct{ payments map[string]int }

func (b *fakeBank) pay(key string, cents int) string {
	b.payments[key] = cents
	return "receipt for " + key
}

// handleOrders registers a handler that pays for an order and submits a child job to ship it.
func handleOrders(w *work.Worker, r work.Registry, bank *fakeBank) {
	pay := payOnce
	if os.Getenv("CARELESS") != "" {
		pay = payCarelessly
	}
	work.Handle(w, "order", func(ctx context.Context, run *work.Run, in Order) (string, error) {
		receipt, err := pay(ctx, run, bank, in.Cents)
		if err != nil {
			return "", err
		}
		_, err = work.Submit(ctx, r, "parcel", in.Item, work.ID("parcel-for-"+run.ID()), work.CausedBy(run.ID()))
		return receipt, err
	})
	work.Handle(w, "parcel", func(context.Context, *work.Run, string) (string, error) { return "sent", nil })
}

// payOnce pays in a step. If the worker dies before the result is recorded, the step runs again
// with the same idempotency key.
func payOnce(ctx context.Context, run *work.Run, bank *fakeBank, cents int) (string, error) {
	return work.Do(ctx, run, "pay", func(ctx context.Context) (string, error) {
		return bank.pay(work.IdempotencyKey(ctx), cents), nil
	})
}

// payCarelessly pays again on every run of the handler.
func payCarelessly(_ context.Context, _ *work.Run, bank *fakeBank, cents int) (string, error) {
	return bank.pay(rand.Text(), cents), nil
}

func TestAnOrderIsPaidOnce(t *testing.T) {
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		bank := &fakeBank{payments: make(map[string]int)} // outlives the worker
		start(func(w *work.Worker, r work.Registry) { handleOrders(w, r, bank) })
		if _, err := work.Submit(t.Context(), r, "order", Order{"tea", 250}, work.ID("order-1")); err != nil {
			t.Fatal(err)
		}
		if _, err := work.Await[string](t.Context(), r, "order-1"); err != nil {
			t.Fatal(err)
		}
		if _, err := work.Await[string](t.Context(), r, "parcel-for-order-1"); err != nil {
			t.Fatal(err)
		}
		if n := len(bank.payments); n != 1 {
			t.Errorf("%d payments", n)
		}
	})
}
