// shipping.go

package main

import (
	"context"

	"github.com/holdfast-registry/holdfast/work"
)

func ship(ctx context.Context, run *work.Run, item string) (any, error) {
	return work.Do(ctx, run, "book", func(context.Context) (any, error) {
		return nil, bookParcel(item)
	})
}
