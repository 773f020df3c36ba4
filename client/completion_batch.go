package client

import (
	"context"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

type sharedEnd = sharedWrite[registry.ProcessEnd, struct{}]

// finish completes a process and releases its lease, in a FinishProcesses call that it shares with
// others. That requires sessions, which reveal the outcome of a canceled call.
func (c *Client) finish(ctx context.Context, end registry.ProcessEnd) error {
	out := &end.Output
	if c.sessions == nil || out.Evidence != nil || !c.mayShare(ctx, len(out.Value)+len(out.Raw)+len(out.Code)+len(out.Message)+len(out.Control)) {
		return errSendAlone
	}
	out.Value, out.Raw, out.Control = slices.Clone(out.Value), slices.Clone(out.Raw), slices.Clone(out.Control)
	_, err := c.ends.write(ctx, end)
	return err
}

// sendEnds sends one group.
func (c *Client) sendEnds(group []*sharedEnd) error {
	ctx, release := groupContext(c.ctx, group)
	defer release()
	if ctx.Err() != nil {
		return errSendAlone
	}
	ends := make([]registry.ProcessEnd, len(group))
	for i, write := range group {
		ends[i] = write.item
	}
	refused, err := c.FinishProcesses(ctx, ends)
	if err != nil && ctx.Err() != nil && registry.IsDefinite(err) {
		return errSendAlone
	}
	for _, one := range refused {
		if one.Index < uint64(len(group)) && one.Refusal != nil {
			group[one.Index].err = one.Refusal
		}
	}
	return err
}

// settleGroup determines the outcome of a canceled batch for the callers that are still waiting.
func (c *Client) settleGroup(state *retryState, final error, invoke invoke) error {
	unknown := registry.AsError(final) // drop the context's error, which belongs to another caller
	switch outcome, err := c.settle(c.ctx, state); {
	case err != nil:
		return unknown
	case !outcome.Done:
		return errSendAlone
	}
	// The write was applied, so resending it only fetches the cached response.
	if c.try(c.ctx, state.call, state.request, invoke) != nil {
		return unknown
	}
	return nil
}
