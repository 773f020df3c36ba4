package main

import (
	"context"

	"github.com/holdfast-registry/holdfast/work"
)

func init() {
	steps["Do"] = func(ctx context.Context, run *work.Run, name string, fn func(context.Context) (string, error)) (string, error) {
		return work.Do(ctx, run, name, fn)
	}
}
