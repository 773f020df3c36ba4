package client

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// endQueue batches concurrent completions into one FinishProcesses call. It adds no delay:
// completions accumulate only while earlier calls are in flight.
type endQueue struct {
	mu      sync.Mutex
	waiting []*queuedEnd
	senders int
	// aloneUntil disables batching for a while after the cluster reported the call as unsupported.
	aloneUntil time.Time
}

type queuedEnd struct {
	registry.ProcessEnd
	caller context.Context
	answer chan error
}

const (
	// maxSenders lets one batch fill and travel while another is being committed.
	maxSenders = 2
	// maxQueueTime bounds the wait behind calls that hang. After it, a completion is sent on its
	// own.
	maxQueueTime = 250 * time.Millisecond
	// maxSharedOutput keeps a batch of [registry.MaxEnds] outputs far below the request size limit.
	maxSharedOutput = 2 << 10
)

// errSendAlone reports that a completion was not written, and must be sent in a call of its own.
var errSendAlone = errors.New("completion cannot be batched")

var errCallerLeft = errors.New("a caller canceled the batched call")

// mayShare reports whether a completion can be batched. It cannot if it is large, or needs its own
// context for call options, headers or interceptors. Batching also requires sessions, which reveal
// the outcome of a canceled call.
func (c *Client) mayShare(ctx context.Context, out *registry.ProcessAwaitOutput) bool {
	if ctx == nil || ctx.Err() != nil || !c.options.pipeline || c.sessions == nil {
		return false
	}
	_, headers := metadata.FromOutgoingContext(ctx)
	return !headers && registry.OptionsFrom(ctx) == (registry.CallOptions{}) && out.Evidence == nil &&
		len(out.Value)+len(out.Raw)+len(out.Code)+len(out.Message)+len(out.Control) <= maxSharedOutput
}

// finish completes a process and releases its lease, as part of a batch.
func (c *Client) finish(ctx context.Context, end registry.ProcessEnd) error {
	out := &end.Output
	if !c.mayShare(ctx, out) {
		return errSendAlone
	}
	// The batch may outlive this call, after which the caller may reuse its buffers.
	out.Value, out.Raw, out.Control = slices.Clone(out.Value), slices.Clone(out.Raw), slices.Clone(out.Control)
	q, own := &c.ends, &queuedEnd{end, ctx, make(chan error, 1)}
	q.mu.Lock()
	if time.Now().Before(q.aloneUntil) {
		q.mu.Unlock()
		return errSendAlone
	}
	if q.waiting = append(q.waiting, own); q.senders < maxSenders {
		q.senders++
		go c.sendEnds()
	}
	q.mu.Unlock()
	for late := time.After(maxQueueTime); ; {
		select {
		case err := <-own.answer:
			return err
		case <-late:
			if q.leave(own) {
				return errSendAlone
			}
		case <-ctx.Done():
			if q.leave(own) {
				return errSendAlone // the single call then reports the context's error without sending
			}
			return withCause(ctx, registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the call was canceled or timed out before a response arrived: the process may or may not have been completed"), false)
		}
	}
}

// sendEnds sends batches until the queue is empty.
func (c *Client) sendEnds() {
	for group := c.ends.take(); len(group) > 0; group = c.ends.take() {
		refused, err := c.sendGroup(group)
		if errors.Is(err, registry.ErrUnsupported) {
			c.ends.mu.Lock()
			c.ends.aloneUntil = time.Now().Add(retry.UpgradeInterval)
			c.ends.mu.Unlock()
		}
		if err != nil && registry.IsDefinite(err) && !retry.Transient(err) || errors.Is(err, registry.ErrQuotaExceeded) {
			err = errSendAlone // one invalid output, or the batch's size, must not fail the rest
		}
		answers := slices.Repeat([]error{err}, len(group))
		for _, one := range refused {
			if one.Index < uint64(len(answers)) && one.Refusal != nil {
				answers[one.Index] = one.Refusal
			}
		}
		for i := range group {
			group[i].answer <- answers[i]
		}
	}
}

// sendGroup sends one batch. It cancels the call as soon as any caller's context is done, because a
// completion must not be sent once its lease is no longer trusted.
func (c *Client) sendGroup(group []*queuedEnd) ([]registry.RefusedEnd, error) {
	ctx, cancel := context.WithCancelCause(c.ctx)
	defer cancel(nil)
	leave := func() { cancel(errCallerLeft) }
	ends := make([]registry.ProcessEnd, len(group))
	for i, end := range group {
		if ends[i] = end.ProcessEnd; end.caller.Err() != nil {
			return nil, errSendAlone
		}
		defer context.AfterFunc(end.caller, leave)()
	}
	refused, err := c.FinishProcesses(ctx, ends)
	if err != nil && ctx.Err() != nil && registry.IsDefinite(err) {
		err = errSendAlone
	}
	return refused, err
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

// leave removes a completion from the queue. It returns false if a sender has already taken it.
func (q *endQueue) leave(end *queuedEnd) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.waiting, end)
	if i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
	}
	return i >= 0
}

// take returns the next batch. If that is empty, the sender must exit.
func (q *endQueue) take() []*queuedEnd {
	runtime.Gosched() // handlers that were started together can join the batch
	q.mu.Lock()
	defer q.mu.Unlock()
	n := min(len(q.waiting), registry.MaxEnds)
	group := q.waiting[:n:n]
	if q.waiting = q.waiting[n:]; n == 0 {
		q.waiting = nil
		q.senders--
	}
	return group
}
