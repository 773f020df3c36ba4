package client

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// endQueue sends the ends of leases that come together in one call. No end waits for company: ends
// gather only while earlier calls are under way.
type endQueue struct {
	mu      sync.Mutex
	waiting []*queuedEnd
	senders int
	// aloneUntil is set while the cluster is too old for the call.
	aloneUntil time.Time
}

type queuedEnd struct {
	registry.ProcessEnd
	answer chan error
}

const (
	// maxSenders is more than one, so that a call which hangs does not hold up the next ends.
	maxSenders = 2
	// maxSharedOutput keeps a call with registry.MaxEnds outputs far below the limit of a request.
	maxSharedOutput = 2 << 10
)

// errSendAlone tells that an end was not written, and has to go in a call of its own.
var errSendAlone = errors.New("the end cannot share a call")

// finish completes a process and releases its lease, in a call that it shares with others.
func (c *Client) finish(ctx context.Context, end registry.ProcessEnd) error {
	out := &end.Output
	// Options belong to one call.
	if ctx == nil || ctx.Err() != nil || registry.OptionsFrom(ctx) != (registry.CallOptions{}) ||
		len(out.Value)+len(out.Raw)+len(out.Code)+len(out.Message)+len(out.Control) > maxSharedOutput {
		return errSendAlone
	}
	// The call may outlast this one, after which the caller may use its buffers again.
	out.Value, out.Raw, out.Control = slices.Clone(out.Value), slices.Clone(out.Raw), slices.Clone(out.Control)
	q, own := &c.ends, &queuedEnd{end, make(chan error, 1)}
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
	select {
	case err := <-own.answer:
		return err
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := slices.Index(q.waiting, own); i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
		return withCause(ctx, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the call ended while earlier ends were unanswered: nothing was sent"), false)
	}
	return withCause(ctx, registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the call ended before the answer came: the process may or may not have ended"), false)
}

// sendEnds makes calls until no end waits.
func (c *Client) sendEnds() {
	for group := c.ends.take(); len(group) > 0; group = c.ends.take() {
		ends := make([]registry.ProcessEnd, len(group))
		for i := range group {
			ends[i] = group[i].ProcessEnd
		}
		refused, err := c.FinishProcesses(c.ctx, ends)
		if errors.Is(err, registry.ErrUnsupported) {
			c.ends.mu.Lock()
			c.ends.aloneUntil = time.Now().Add(retry.UpgradeInterval)
			c.ends.mu.Unlock()
		}
		if err != nil && registry.IsDefinite(err) && !retry.Transient(err) || errors.Is(err, registry.ErrQuotaExceeded) {
			err = errSendAlone // one wrong output, or the size of all, must not fail the others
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

// take returns the next ends for a sender. Without any, the sender has to end.
func (q *endQueue) take() []*queuedEnd {
	runtime.Gosched() // handlers that were started together get to their ends first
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
