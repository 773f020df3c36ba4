package client

import (
	"context"
	"iter"

	"github.com/holdfast-registry/holdfast/registry"
)

// AllProcesses iterates over the records that match filter, in ascending order of ID, and stops
// after the first error. The zero filter selects running processes. It paginates, so the result is
// not a consistent snapshot, but a record that matches throughout is yielded exactly once.
func (c *Client) AllProcesses(ctx context.Context, filter registry.ProcessListFilter) iter.Seq2[registry.ProcessRecord, error] {
	return registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return c.ListProcesses(ctx, filter, page)
	})
}

// AllNonTerminal iterates over all running processes, like [Client.AllProcesses].
func (c *Client) AllNonTerminal(ctx context.Context) iter.Seq2[registry.ProcessRecord, error] {
	return registry.Each(ctx, c.ListNonTerminal)
}

// AllEvents iterates over the stored events of a process whose sequence is greater than after, like
// [Client.AllProcesses]. It does not wait for new events; [Client.WatchEvents] does. It yields
// [registry.ErrNotFound] if the process does not exist.
func (c *Client) AllEvents(ctx context.Context, processID string, after uint64) iter.Seq2[registry.ProcessEvent, error] {
	return registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return c.EventsAfter(ctx, processID, after, page)
	})
}
