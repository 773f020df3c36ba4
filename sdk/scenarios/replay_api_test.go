//go:build unix && slow

package scenarios

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/work"
)

func handleStrictly(w *work.Worker, kind string, fn func(context.Context, *work.Run, handler) (choices, error)) {
	work.HandleWith(w, kind, fn, work.HandlerVersion(1))
}

func handlerVersion(run *work.Run) int { return run.HandlerVersion() }

func mapItems(context.Context, *work.Run, string, [][]*node, int, func(context.Context, []*node) error) error {
	return work.Fail("unknown_op", errors.New("map"))
}
