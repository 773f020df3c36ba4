//go:build unix && slow

package scenarios

import (
	"context"

	"github.com/holdfast-registry/holdfast/work"
)

// This file has the calls of the Go worker that 0.3.0 lacks. testdata/released_worker.go replaces it.

func handleStrictly(w *work.Worker, kind string, fn func(context.Context, *work.Run, handler) (choices, error)) {
	work.HandleWith(w, kind, fn, work.HandlerVersion(1), work.Checkable())
}

func handleLeniently(w *work.Worker, kind string, fn func(context.Context, *work.Run, handler) (choices, error)) {
	work.HandleWith(w, kind, fn, work.Checkable())
}

func handlerVersion(run *work.Run) int { return run.HandlerVersion() }

func mapItems(ctx context.Context, run *work.Run, name string, items [][]*node, limit int, fn func(context.Context, []*node) error) error {
	_, err := work.Map(ctx, run, name, items, limit, func(ctx context.Context, ops []*node) (any, error) { return nil, fn(ctx, ops) })
	return err
}
