package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// retryState decides after each failure whether a call is retried, and what its final error is. A
// write with a request ID (a session stamp) is always safe to retry: spec A9.
type retryState struct {
	call    *wire.Call
	request proto.Message
	// pool supplies the request ID. It is nil if the call needs none: it is a read, the caller
	// supplied one, or sessions are disabled.
	pool   *sessionPool
	ticket *ticket
	// stamped is set if the request carries a request ID, from the caller or the pool.
	stamped bool
	// unknown is set if an earlier attempt got no response and may have taken effect.
	unknown bool
	// abandoned is set once an attempt has left a silent node.
	abandoned bool
}

func (c *Client) newRetryState(call *wire.Call, request proto.Message) *retryState {
	o := &retryState{call: call, request: request}
	if r, ok := request.(stampable); ok && call.Write {
		o.stamped = r.GetSession() != nil
		if !o.stamped && !call.Repeatable && !call.Long {
			o.pool = c.sessions
		}
	}
	return o
}

// stampRequest assigns a request ID before the first attempt, and a new one if the session has
// expired.
func (o *retryState) stampRequest(ctx context.Context) error {
	if o.pool == nil || o.ticket != nil {
		return nil
	}
	t, err := o.pool.take(ctx)
	if err != nil {
		if refused := wire.Sendable(o.request); refused != nil {
			return refused // also without a cluster
		}
		return unsent(err)
	}
	o.ticket, o.stamped = t, true
	wire.SetSession(o.request, t.stamp())
	return nil
}

// mayGrant reports whether the response may contain leases.
func (o *retryState) mayGrant() bool {
	batch, _ := o.request.(*pb.BatchRequest)
	return o.call.Grants || slices.ContainsFunc(batch.GetOperations(), func(operation *pb.BatchOperation) bool {
		return operation.GetClaimProcessLease() != nil || operation.GetReclaimProcessLease() != nil
	})
}

// unsent is the error of a write for which no session could be opened.
func unsent(err error) error {
	var failed *registry.Error
	if !errors.As(err, &failed) || failed.Definite() {
		return err
	}
	return registry.Errorf(registry.CodeNoLeader, failed.Fields, "write was not sent: failed to open a client session: %v", failed)
}

func (o *retryState) done() {
	if o.ticket != nil {
		o.ticket.done()
	}
}

// isRepeatable reports whether the call may be sent again after an attempt without a response.
func (o *retryState) isRepeatable() bool { return !o.call.Write || o.call.Repeatable || o.stamped }

// mayRetry reports whether another attempt is safe and may succeed. A read also gets NoLeader if
// its connection failed after it was sent: see wire.CallError.
func (o *retryState) mayRetry(failed *registry.Error) bool {
	switch failed.Code {
	case registry.CodeNotLeader, registry.CodeNoLeader, registry.CodeOverloaded, registry.CodeHistoryLost:
		if failed.Definite() {
			// No attempt was applied, so the write is safe to send in another session.
			if failed.Fields.Field == sessionFullField && o.ticket != nil && !o.unknown {
				o.ticket.leaveFullSession()
				o.ticket = nil
			}
			return !retry.StateFull(failed) // that may last for hours, so the caller decides
		}
	case registry.CodeOutcomeUnknown:
		if !o.call.Write {
			return false // reads have no outcome
		}
	case registry.CodeSessionExpired:
		// This attempt did nothing. If no earlier one can have done anything
		// either, the write is safe to send in another session.
		if o.ticket == nil || o.unknown {
			return false
		}
		o.pool.drop(o.ticket.session)
		o.ticket = nil
		return true
	default:
		return false
	}
	o.unknown = true
	return o.isRepeatable()
}

// finalError returns the error for the caller. If an earlier attempt may have taken effect, a
// rejection of the last one does not prove that the write was not applied.
func (o *retryState) finalError(failed *registry.Error) *registry.Error {
	if !o.unknown || !o.call.Write || !failed.Definite() {
		return failed
	}
	switch failed.Code {
	case registry.CodeInvalidArgument, registry.CodeTooLarge, registry.CodeOverloaded, registry.CodeSessionExpired,
		registry.CodeNotLeader, registry.CodeNoLeader, registry.CodeUnsupported, registry.CodeUnauthenticated, registry.CodePermissionDenied, registry.CodeOtherCluster,
		registry.CodeQuotaExceeded, registry.CodeHistoryLost:
		return registry.Errorf(registry.CodeOutcomeUnknown, failed.Fields,
			"the write was sent, but neither it nor its retries returned its outcome: %v", failed)
	}
	return failed
}

// sleep returns false if ctx is done or the client is closed first.
func (c *Client) sleep(ctx context.Context, wait time.Duration) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	return retry.Sleep(ctx, wait)
}
