package remote

import (
	"context"
	"fmt"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Collect reads all pages of a list. It never returns nil, so an empty list encodes as [].
func Collect[T any](ctx context.Context, list func(context.Context, registry.PageRequest) (registry.Page[T], error)) ([]T, error) {
	items, err := registry.Collect(ctx, list)
	if items == nil {
		items = []T{}
	}
	return items, err
}

// ReadLarge returns the value that an earlier read found at a location.
func ReadLarge(ctx context.Context, s Server, at registry.ValueLocation, found *registry.LargeValue) (registry.JSON, error) {
	value, err := s.ReadValue(ctx, at)
	if err == nil && rules.DescribeValue(value).SHA256 != found.SHA256 {
		return nil, fmt.Errorf("`%s` was continued or registered again while its value was being read", at.ProcessID)
	}
	return value, err
}

// Streams is the part of the client that blocking commands use.
type Streams interface {
	WatchEvents(watch registry.EventWatch) *client.EventWatch
	WatchChanges(after registry.ChangeCursor) *client.ChangeWatch
}

// AwaitEnd returns the event that finishes a process. Unlike [client.Client.AwaitTerminal], it accepts
// a large result.
func AwaitEnd(ctx context.Context, w Streams, id string) (registry.ProcessEvent, error) {
	events := w.WatchEvents(registry.EventWatch{ProcessID: id, EndOnly: true, LargeValues: true})
	defer events.Close()
	event, err := events.Next(ctx)
	if registry.CodeOf(err) == registry.CodeLifeEnded { // it was pruned
		err = registry.Errorf(registry.CodeNotFound, registry.Fields{ProcessID: id}, "unknown process `%s`", id)
	}
	return event, err
}
