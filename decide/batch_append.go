package decide

import (
	"context"
	"fmt"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

var _ registry.Appender = (*Registry)(nil)

// asyncLog is implemented by a [Log] that can have several proposals of one caller in flight.
type asyncLog interface {
	StartProposal(ctx context.Context, decide Decision) (wait func() (fsm.Result, error))
}

// AppendEvents implements registry.Appender. Each item is a command of its own, so the quota, tokens
// and storage format treat it like a single append.
func (r *Registry) AppendEvents(ctx context.Context, appends []registry.EventAppend) ([]registry.AppendedEvent, error) {
	if err := rules.ValidateCount("appends", len(appends), registry.MaxAppends); err != nil {
		return nil, err
	}
	shared := *r
	shared.work, ctx = r.newWork(ctx), unstamped(ctx)
	decisions := make([]Decision, len(appends))
	for i := range appends {
		item := &appends[i]
		if item.ReplayKey == "" {
			field := fmt.Sprintf("appends[%d].replay_key", i)
			return nil, registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: field}, "%s is empty: a repeated call would store the event twice", field)
		}
		request := registry.ProcessEventAppendRequest{EventType: item.EventType, Payload: item.Payload, Replay: &registry.Replay{Key: item.ReplayKey}}
		var err error
		if decisions[i], err = shared.appendDecision(ctx, item.ProcessID, request, &item.Fence); err != nil {
			return nil, refusedAt(i, err)
		}
	}
	waits := make([]func() (fsm.Result, error), len(appends))
	if log, ok := r.log.(asyncLog); ok {
		for i, decide := range decisions {
			waits[i] = log.StartProposal(ctx, decide.by(callerOf(ctx)))
		}
	}
	results := make([]registry.AppendedEvent, len(appends))
	for i, wait := range waits {
		var result fsm.Result
		var err error
		if wait != nil {
			result, err = wait()
		}
		if wait == nil || result.LifeMismatch || isLateAnswer(err) {
			result, err = r.propose(ctx, decisions[i])
		}
		switch {
		case err != nil:
			results[i].Refusal = registry.AsError(err)
		case result.Refusal != nil:
			results[i].Refusal = result.Refusal
		default:
			results[i].Sequence, results[i].OccurredAtMs = result.Event.Sequence, result.Event.OccurredAtMs
		}
	}
	return results, nil
}
