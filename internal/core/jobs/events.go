package jobs

import (
	"context"
	"iter"

	"github.com/holdfast-registry/holdfast/registry"
)

// Events yields the events of a job after a sequence.
func Events(ctx context.Context, r registry.Events, id string, after uint64) iter.Seq2[registry.ProcessEvent, error] {
	return registry.Each(ctx, eventPages(r, id, after))
}

// ReadEvents returns the events of a job after a sequence.
func ReadEvents(ctx context.Context, r registry.Events, id string, after uint64) ([]registry.ProcessEvent, error) {
	return registry.Collect(ctx, eventPages(r, id, after))
}

func eventPages(r registry.Events, id string, after uint64) func(context.Context, registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	return func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		page.Size = registry.MaxPageSize
		return r.EventsAfter(ctx, id, after, page)
	}
}
