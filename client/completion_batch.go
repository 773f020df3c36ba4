package client

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

type sharedEnd = sharedWrite[registry.ProcessEnd, struct{}]

// finish completes a process and releases its lease, in a FinishProcesses call that it shares with
// others.
func (c *Client) finish(ctx context.Context, end registry.ProcessEnd) error {
	if !c.prepareShared(ctx, &end.Output) {
		return errSendAlone
	}
	_, err := c.ends.write(ctx, end)
	return err
}

// prepareShared reports whether an output can share a call, and if so gives it memory of its own.
// Sharing requires sessions, which reveal the outcome of a canceled call.
func (c *Client) prepareShared(ctx context.Context, out *registry.ProcessAwaitOutput) bool {
	if c.sessions == nil || out.Evidence != nil || !c.mayShare(ctx, len(out.Value)+len(out.Raw)+len(out.Code)+len(out.Message)+len(out.Control)) {
		return false
	}
	out.Value, out.Raw, out.Control = slices.Clone(out.Value), slices.Clone(out.Raw), slices.Clone(out.Control)
	return true
}

// CompleteAndReleaseAsync is like [Lease.CompleteAndRelease], but returns at once, and later calls done
// with the error, once and in another goroutine, which it may block. Completions that share a call need no
// goroutine while they wait, which is much cheaper for a worker with many short jobs. The write ends with
// ctx, or with the trust window that the lease has now. Do not change output until done is called.
func (l *Lease) CompleteAndReleaseAsync(ctx context.Context, output registry.ProcessAwaitOutput, done func(error)) {
	if err := rules.ValidateContext(ctx); err != nil {
		go done(err)
		return
	}
	write := &sharedEnd{item: registry.ProcessEnd{Output: output}, caller: ctx}
	now := l.lockAndCheckTime()
	trust := l.trustLeft(now)
	write.item.ProcessID, write.item.Fence = l.lease.ProcessID, *l.lease.Fence()
	l.mu.Unlock()
	write.deadline = time.Now().Add(trust)
	write.callback = func(err error) {
		if err == errSendAlone {
			ctx, cancel := context.WithDeadline(ctx, write.deadline)
			err = l.completeAlone(ctx, write.item.Output)
			cancel()
		}
		done(l.noteCompletion(err))
	}
	if c, ok := l.registry.(*Client); ok && trust > 0 && c.prepareShared(ctx, &write.item.Output) {
		c.ends.add(write)
	} else {
		write.end(errSendAlone)
	}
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
