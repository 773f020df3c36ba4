package decide

import (
	"cmp"
	"context"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

var _ registry.Search = (*Registry)(nil)

// SearchProcesses implements registry.Search.
func (r *Registry) SearchProcesses(ctx context.Context, query registry.ProcessQuery, page registry.PageRequest) (registry.SearchResult, error) {
	if err := cmp.Or(rules.ValidateQuery(query), rules.ValidatePage(page)); err != nil {
		return registry.SearchResult{}, err
	}
	caller, nowMs := registry.OptionsFrom(ctx).Caller, r.nowOrZero()
	search, err := fsm.NewSearch(query, page, nowMs, func(kind string) bool { return caller == nil || caller.MayUse(kind) })
	if err != nil {
		return registry.SearchResult{}, err
	}
	next := func(v fsm.View) {
		search.Next(v)
		addViews(ctx, v, search.Result.Records) // there are none before the last part
	}
	// Only the first part needs a read barrier, because this node's state never moves backward.
	for part, later := ctx, registry.WithReadLevel(ctx, registry.Stale); !search.Done; part = later {
		if ctx.Err() != nil {
			return registry.SearchResult{}, registry.Errorf(registry.CodeOverloaded, registry.Fields{}, "the call was canceled before all processes were scanned")
		}
		if err := r.read(part, "", next); err != nil {
			return registry.SearchResult{}, err
		}
	}
	return search.Result, nil
}
