// This file replaces replay_api_test.go when the Go worker is compiled against a release.
package main

import (
	"context"
	"errors"
	"log"

	"github.com/holdfast-registry/holdfast/work"
)

func main() {
	if err := serveReplays(); err != nil {
		log.Fatal(err)
	}
}

func handleLeniently(w *work.Worker, kind string, fn func(context.Context, *work.Run, handler) (choices, error)) {
	work.Handle(w, kind, fn)
}

func handleStrictly(w *work.Worker, kind string, fn func(context.Context, *work.Run, handler) (choices, error)) {
	work.Handle(w, kind, fn)
}

func handlerVersion(*work.Run) int { return 0 }

func mapItems(context.Context, *work.Run, string, [][]*node, int, func(context.Context, []*node) error) error {
	return work.Fail("unknown_op", errors.New("map"))
}
