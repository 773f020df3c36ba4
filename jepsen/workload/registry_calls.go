package workload

import (
	"context"
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// perform makes the registry call that corresponds to a model operation.
func perform(ctx context.Context, r Registry, call model.Op) (a model.Answer, err error) {
	if operation := model.Operation(call); operation != nil {
		answer, err := operation.Do(ctx, r)
		return model.AnswerOf(answer), err
	}
	switch op := call.(type) {
	case model.Batch:
		operations := make([]registry.Operation, len(op.Ops))
		for i := range op.Ops {
			operations[i] = model.Operation(op.Ops[i])
		}
		answers, err := r.Batch(ctx, operations)
		for _, answer := range answers {
			a.Batch = append(a.Batch, model.AnswerOf(answer))
		}
		return a, err
	case model.GetProcess:
		record, err := r.GetProcess(ctx, op.ProcessID)
		return model.Answer{Record: &record}, err
	case model.ListProcesses:
		a.Records, err = whole(func(page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
			return r.ListProcesses(ctx, op.Filter, page)
		})
	case model.ListNonTerminal:
		a.Records, err = whole(func(page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
			return r.ListNonTerminal(ctx, page)
		})
	case model.PruneTerminalProcesses:
		report, err := r.PruneTerminalProcesses(ctx, op.CutoffMs)
		return model.Answer{Pruned: &report}, err
	case model.EventsAfter:
		a.Events, err = eventsAfter(ctx, r, op)
	case model.RecentEvents:
		a.Events, err = whole(func(page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return r.RecentEvents(ctx, op.ProcessID, op.Limit, page)
		})
	case model.CountEventsThrough:
		a.Count, err = r.CountEventsThrough(ctx, op.ProcessID, op.EventType, op.Through)
	case model.WakeEventsAfter:
		a.Events, err = whole(func(page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return r.WakeEventsAfter(ctx, op.ProcessID, op.After, page)
		})
	case model.GetProcessLease:
		a.Lease, err = r.GetProcessLease(ctx, op.ProcessID)
	case model.CheckFence:
		status, err := r.CheckFence(ctx, op.ProcessID, op.FencingToken)
		return model.Answer{Fence: &status}, err
	case model.ClaimNext:
		a.Claims, err = r.ClaimNext(ctx, registry.ClaimNextRequest{Owner: op.Owner, TTLMs: op.TTLMs, Limit: op.Limit, Kinds: op.Kinds, WaitMs: waitMs(ctx)})
	case model.ListHandleGrants:
		list := r.ListHandleGrants
		if op.Live {
			list = r.ListLiveHandleGrants
		}
		a.Entries, err = whole(func(page registry.PageRequest) (registry.Page[registry.ProcessHandleGrantEntry], error) {
			return list(ctx, op.Scope, page)
		})
	case model.HasHandleGrant:
		a.Has, err = r.HasHandleGrant(ctx, op.Scope, op.ProcessID)
	case model.HandleGrantsForProcess:
		a.Grants, err = whole(func(page registry.PageRequest) (registry.Page[registry.ProcessHandleGrant], error) {
			return r.HandleGrantsForProcess(ctx, op.ProcessID, page)
		})
	default:
		panic(fmt.Sprintf("a workload cannot perform %T", call))
	}
	return a, err
}

// eventsAfter reads a log of any length. A log only grows, and a page token names its generation,
// so the pages together are what a single read would have returned at the time of the last one.
func eventsAfter(ctx context.Context, r Registry, op model.EventsAfter) ([]registry.ProcessEvent, error) {
	for {
		events, err := registry.Collect(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			page.Size = registry.MaxPageSize
			return r.EventsAfter(ctx, op.ProcessID, op.After, page)
		})
		// LifeEnded means that the process was replaced between two pages, which a single read cannot see.
		if registry.CodeOf(err) != registry.CodeLifeEnded {
			return events, err
		}
	}
}

// whole reads any other list, which must fit into one page. Several pages are not an atomic read
// and could not be checked as one.
func whole[T any](list func(registry.PageRequest) (registry.Page[T], error)) ([]T, error) {
	page, err := list(registry.PageRequest{Size: registry.MaxPageSize})
	if err == nil && page.NextToken != "" {
		return nil, registry.Errorf(registry.CodeTooLarge, registry.Fields{}, "the list has more than one page of %d rows", len(page.Items))
	}
	return page.Items, err
}
