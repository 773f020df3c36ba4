package journal

import (
	"bytes"
	"context"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file cuts a step's result out of its payload, and puts it back. The rest of the payload is not
// encoded again, because it may have fields that this version does not know. Spec 11.4.

// A Move is an append whose step result goes to the value store.
type Move struct {
	// Whole is the payload that the worker sent, and Rest the one with the placeholder of Value.
	Whole, Rest, Value registry.JSON
	// Large describes Value, and gets its receipt from the upload.
	Large registry.LargeValue
}

const valueField = `"value":`

// NewMove returns nil unless an append has a step result of more than threshold bytes, which [Restore]
// would put back byte for byte.
func NewMove(request *registry.ProcessEventAppendRequest, threshold int) *Move {
	if !MayMove(request, threshold) {
		return nil
	}
	event := registry.ProcessEvent{EventType: request.EventType, ReplayKey: request.Replay.Key, Payload: request.Payload}
	entry := Parse(&event)
	if entry == nil || entry.Kind != KindResult && entry.Kind != KindCounted || len(entry.Value) <= threshold {
		return nil
	}
	// A hand-written payload may spell the field differently, or have the same text in another place.
	before, after, _ := bytes.Cut(request.Payload, []byte(valueField))
	after, found := bytes.CutPrefix(after, entry.Value)
	if !found {
		return nil
	}
	m := &Move{Whole: request.Payload, Value: entry.Value, Large: rules.DescribeValue(entry.Value)}
	m.Rest = slices.Concat(before, []byte(valueField), m.Large.Placeholder(), after)
	event.Payload = m.Rest
	if cut := Parse(&event); cut == nil || !bytes.Equal(cut.Value, m.Large.Placeholder()) {
		return nil
	}
	return m
}

// MayMove is the part of [NewMove] that does not parse the payload.
func MayMove(request *registry.ProcessEventAppendRequest, threshold int) bool {
	size := len(request.Payload)
	return threshold < size && size <= registry.MaxJSONBytes && request.EventType == rules.EventStep && request.Replay != nil && request.Large == nil
}

// Restore replaces the placeholder and the reference of a step's event with its value. It does not
// modify the bytes of the payload, which may be shared.
func Restore(event *registry.ProcessEvent, value registry.JSON) {
	before, after, _ := bytes.Cut(event.Payload, []byte(valueField))
	if after, found := bytes.CutPrefix(after, event.Large.Placeholder()); found {
		event.Payload, event.Large = slices.Concat(before, []byte(valueField), value, after), nil
	}
}

// A MoveKey names the event of a [Move].
type MoveKey struct{ ProcessID, ReplayKey string }

type movesKey struct{}

// WithMoves returns a context for a write whose step results the leader has uploaded.
func WithMoves(ctx context.Context, moves map[MoveKey]*Move) context.Context {
	return context.WithValue(ctx, movesKey{}, moves)
}

// MoveOf returns the upload that [WithMoves] has for an append, or nil.
func MoveOf(ctx context.Context, processID string, request *registry.ProcessEventAppendRequest) *Move {
	if ctx == nil { // the write reports that
		return nil
	}
	moves, _ := ctx.Value(movesKey{}).(map[MoveKey]*Move)
	if len(moves) == 0 || !MayMove(request, 0) {
		return nil
	}
	// A batch may use one key for different payloads.
	if m := moves[MoveKey{processID, request.Replay.Key}]; m != nil && bytes.Equal(m.Whole, request.Payload) {
		return m
	}
	return nil
}
