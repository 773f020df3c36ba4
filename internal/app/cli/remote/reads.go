package remote

import (
	"context"
	"fmt"
	"iter"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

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

// EachRecord yields the records that match a filter, and at most limit unless that is 0. With a
// limit, which may be [math.MaxInt], it asks for the largest pages.
func EachRecord(ctx context.Context, s registry.Registry, filter registry.ProcessListFilter, limit int) iter.Seq2[registry.ProcessRecord, error] {
	return func(yield func(registry.ProcessRecord, error) bool) {
		count := 0
		for record, err := range registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
			if limit > 0 {
				page.Size = min(limit-count, registry.MaxPageSize)
			}
			return s.ListProcesses(ctx, filter, page)
		}) {
			count++
			if !yield(record, err) || count == limit {
				return
			}
		}
	}
}
