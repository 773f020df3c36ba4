package decide

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// AppendEvent implements registry.Events.
func (r *Registry) AppendEvent(ctx context.Context, processID string, request registry.ProcessEventAppendRequest, fence *registry.Fence) (registry.ProcessEventAppendResult, error) {
	decide, err := r.appendDecision(ctx, processID, request, fence)
	if err != nil {
		return registry.ProcessEventAppendResult{}, err
	}
	result, err := r.propose(ctx, decide)
	if err != nil {
		return registry.ProcessEventAppendResult{}, err
	}
	return appendResult(&request, &result), nil
}

func appendResult(request *registry.ProcessEventAppendRequest, result *fsm.Result) registry.ProcessEventAppendResult {
	target := request.WakeTargetScope
	if target == nil && result.Subject != nil {
		target = result.Subject.WakeTarget // a retry gets the target of the first response
	}
	registration := result.Process.Registration()
	return registry.ProcessEventAppendResult{
		Event:        asSent(*result.Event, request),
		WakeDelivery: rules.WakeDeliveryFor(&registration, result.Event, target),
	}
}

// appendDecision validates an append.
func (r *Registry) appendDecision(ctx context.Context, processID string, request registry.ProcessEventAppendRequest, fence *registry.Fence) (Decision, error) {
	payload, invalid := rules.ValidateAppendRequest(request)
	if err := cmp.Or(rules.ValidateID("process_id", processID), invalid, rules.ValidateFence(fence)); err != nil {
		return nil, err
	}
	move := journal.MoveOf(ctx, processID, &request)
	return func(records Records) (fsm.Command, error) {
		body := &fsm.AppendEvent{ProcessID: processID, EventType: request.EventType, Payload: payload.Text(), PayloadHash: payload.Hash(), Replay: request.Replay, Large: request.Large}
		if err := checkEntry(registry.OptionsFrom(ctx).Caller, records, body); err != nil {
			return fsm.Command{}, err
		}
		// For an unknown process the generation is 0: apply returns NotFound, or the request is
		// decided again.
		life, types := eventTypesOf(records, processID)
		var err error
		if types != nil {
			err = r.decideAppend(r.newWork(ctx), body, types, payload)
			body.Effect, body.Obsolete = withSettlement(ctx, stepEffect(records, body), body), obsoleteText(records, body)
			err = cmp.Or(err, r.decideQuestion(ctx, records, body))
		}
		if move != nil {
			body.Payload, body.Large, body.Moved = move.Rest, &move.Large, true
			move = nil // the reason for another decision may be that the upload has expired
		}
		return fsm.Command{Fence: fence, Life: &life, Body: body}, err
	}, nil
}

// eventTypesOf returns a process's generation and event types, which are nil for an unknown
// process. The state machine provides them without building a record.
func eventTypesOf(records Records, processID string) (life uint64, types []registry.ProcessEventType) {
	if batch, ok := records.(*batchRecords); ok && batch.changed[processID] == nil {
		records = batch.Records
	}
	if machine, ok := records.(*fsm.Machine); ok {
		return machine.EventTypes(processID)
	}
	if record := records.Process(processID); record != nil {
		return record.Life, record.EventTypes
	}
	return 0, nil
}

// decideAppend performs steps 4 to 7 of spec 5.12. A rejection is stored in the body.
func (r *Registry) decideAppend(work *rules.Work, body *fsm.AppendEvent, types []registry.ProcessEventType, payload rules.Payload) error {
	err := r.materialise(work, body, types, payload)
	if err != nil {
		if body.Refusal = asRefusal(err); body.Refusal != nil {
			return nil
		}
		return err
	}
	if body.EventType != registry.EventCancelRequested {
		return nil
	}
	reason := rules.CutText(rules.CancelReason(payload), registry.MaxStringBytes)
	end, err := ending(body.ProcessID, registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: reason})
	body.End, body.Force = &end, rules.ForcedCancel(body.ProcessID, body.Replay.Key)
	return err
}

// asRefusal converts err to a rejection for the log. It returns nil if err is a failure of this
// node rather than a problem with the request.
func asRefusal(err error) *registry.Error {
	switch registry.CodeOf(err) {
	case registry.CodeUndeclaredEvent, registry.CodeMissingReplayKey, registry.CodePayloadRejected, registry.CodeTooLarge, registry.CodeInvalidArgument:
		refusal := *err.(*registry.Error)
		if refusal.Fields.Detail == "" && refusal.Fields.Limit == nil {
			refusal.Fields.Detail = rules.CutText(refusal.Message, maxDetailBytes)
		}
		return &refusal
	}
	return nil
}

// maxDetailBytes bounds the error detail, which is stored with the cached response.
const maxDetailBytes = 1 << 10

// materialise checks that the event type is declared, that there is a replay key if the type
// requires one, and that the payload matches the schema. It then fills in the event's effects.
func (r *Registry) materialise(work *rules.Work, body *fsm.AppendEvent, types []registry.ProcessEventType, payload rules.Payload) error {
	fields := registry.Fields{EventType: body.EventType}
	i := slices.IndexFunc(types, func(t registry.ProcessEventType) bool { return t.Name == body.EventType })
	if i < 0 {
		return &registry.Error{Code: registry.CodeUndeclaredEvent, Fields: fields}
	}
	declared := &types[i]
	body.TerminalType = declared.Semantics.Terminal != nil
	needsKey := body.TerminalType || declared.Name == registry.EventCancelRequested
	switch key := body.Replay; {
	case needsKey && (key == nil || key.Key == ""):
		return &registry.Error{Code: registry.CodeMissingReplayKey, Fields: fields}
	case key != nil && key.Key == "":
		fields.Field = "replay.key"
		return registry.Errorf(registry.CodeInvalidArgument, fields,
			"replay.key is empty: omit replay, or set a key of 1 to %d bytes", registry.MaxReplayKeyBytes)
	}
	if err := r.schemas.check(declared.PayloadSchema, body.Payload, work); err != nil {
		if refusal, ok := errors.AsType[*registry.Error](err); ok {
			return refusal
		}
		return registry.Errorf(registry.CodePayloadRejected, fields, "%v", err)
	}
	materialised, err := rules.Materialise(*declared, payload, work)
	if err != nil {
		return err
	}
	body.Terminal, body.Wake = materialised.Terminal, materialised.Wake
	if body.Terminal != nil {
		var hash [32]byte
		hash, err = body.Terminal.AwaitOutput.Hash()
		body.OutputHash = hash[:]
	}
	return err
}

// EventsAfter implements registry.Events.
func (r *Registry) EventsAfter(ctx context.Context, processID string, afterSequence uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	return r.readEvents(ctx, processID, page, func(v fsm.View) (registry.Page[registry.ProcessEvent], error) {
		return v.EventsAfter(processID, afterSequence, page)
	})
}

// WakeEventsAfter implements registry.Events.
func (r *Registry) WakeEventsAfter(ctx context.Context, processID string, afterSequence uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	return r.readEvents(ctx, processID, page, func(v fsm.View) (registry.Page[registry.ProcessEvent], error) {
		return v.WakeEventsAfter(processID, afterSequence, page)
	})
}

// AckWake implements registry.Events.
func (r *Registry) AckWake(ctx context.Context, processID string, sequence uint64) error {
	return r.write(ctx, rules.ValidateID("process_id", processID), &fsm.AckWake{ProcessID: processID, Sequence: sequence})
}

// CountEventsThrough implements registry.Events.
func (r *Registry) CountEventsThrough(ctx context.Context, processID, eventType string, upToSequence uint64) (uint64, error) {
	err := cmp.Or(rules.ValidateID("process_id", processID), rules.ValidateString("event_type", eventType))
	if err != nil {
		return 0, err
	}
	var count uint64
	var refusal error
	err = r.read(ctx, processID, func(v fsm.View) { count, refusal = v.CountEventsThrough(processID, eventType, upToSequence) })
	return count, cmp.Or(err, refusal)
}

// RecentEvents implements registry.Events.
func (r *Registry) RecentEvents(ctx context.Context, processID string, limit uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	return r.readEvents(ctx, processID, page, func(v fsm.View) (registry.Page[registry.ProcessEvent], error) {
		return v.RecentEvents(processID, limit, page)
	})
}
