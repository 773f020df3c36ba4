// orders.go

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/work"
)

func register(w *work.Worker) {
	work.HandleWorkflow(w, "order", processOrder, work.HandlerVersion(2))
	work.HandleWorkflow(w, "ship", ship)
}

func processOrder(ctx context.Context, run *work.Run, order Order) (string, error) {
	_, err := work.Do(ctx, run, "check fraud", func(context.Context) (any, error) {
		return nil, checkFraud(order)
	})
	if err != nil {
		return "", err
	}
	_, err = work.Do(ctx, run, "reserve", func(context.Context) (any, error) {
		return nil, reserve(order)
	})
	if err != nil {
		return "", err
	}
	if order.Total > 100 {
		prompt := work.Prompt{Title: fmt.Sprintf("Accept an order of %d?", order.Total)}
		approved, err := work.QuestionWith[bool](ctx, run, "approve", 72*time.Hour, prompt).Await(ctx)
		if errors.Is(err, work.ErrNoAnswer) {
			return "expired", nil
		}
		if err != nil || !approved {
			return "rejected", err
		}
	}
	receipt, err := work.Do(ctx, run, "charge", func(ctx context.Context) (string, error) {
		return charge(order, work.IdempotencyKey(ctx))
	})
	if err != nil {
		return "", err
	}
	var parcels []*work.Future[any]
	for i, item := range order.Items {
		parcels = append(parcels, work.Spawn[any](ctx, run, fmt.Sprint("ship ", i), "ship", item))
	}
	_, err = work.All(ctx, parcels...)
	return receipt, err
}
