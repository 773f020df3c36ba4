// orders.go

package main

import (
	"context"

	"github.com/holdfast-registry/holdfast/work"
)

func register(w *work.Worker) {
	work.HandleWorkflow(w, "order", processOrder)
}

func processOrder(ctx context.Context, run *work.Run, order Order) (string, error) {
	_, err := work.Do(ctx, run, "reserve", func(context.Context) (any, error) {
		return nil, reserve(order)
	})
	if err != nil {
		return "", err
	}
	return work.Do(ctx, run, "charge", func(ctx context.Context) (string, error) {
		return charge(order, work.IdempotencyKey(ctx))
	})
}
