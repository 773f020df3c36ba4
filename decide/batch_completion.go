package decide

import (
	"cmp"
	"context"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

var _ registry.Finisher = (*Registry)(nil)

// FinishProcesses implements registry.Finisher.
func (r *Registry) FinishProcesses(ctx context.Context, ends []registry.ProcessEnd) ([]registry.RefusedEnd, error) {
	if err := rules.ValidateCount("ends", len(ends), registry.MaxEnds); err != nil {
		return nil, err
	}
	body := &fsm.FinishProcesses{Ends: make([]fsm.FencedEnd, len(ends))}
	for i, end := range ends {
		fenced := &body.Ends[i]
		fenced.Complete.ProcessID, fenced.LeaseToken, fenced.FencingToken = end.ProcessID, end.Fence.LeaseToken, end.Fence.FencingToken
		err := cmp.Or(rules.ValidateID("process_id", end.ProcessID), rules.ValidateOutput(end.Output), rules.ValidateFence(&end.Fence),
			rules.ValidateLargeValue("large_result", end.LargeResult, end.Output.Value))
		fenced.Complete.Large = end.LargeResult
		if err == nil {
			fenced.Complete.Ending, err = ending(end.ProcessID, end.Output)
		}
		if err != nil {
			return nil, refusedAt(i, err)
		}
	}
	result, err := r.propose(ctx, func(records Records) (fsm.Command, error) {
		for i := range body.Ends {
			complete := &body.Ends[i].Complete
			complete.Unread = unreadAtEnd(records, complete.ProcessID, &complete.Ending, &ends[i].Fence)
		}
		return fsm.Command{Body: body}, nil
	})
	return result.RefusedEnds, err
}
