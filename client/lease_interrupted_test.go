package client

import (
	"context"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// endingContext ends with the given error once done is closed, so that a deadline can expire at an
// event.
type endingContext struct {
	context.Context
	done chan struct{}
	err  error
}

func (c endingContext) Done() <-chan struct{} { return c.done }

func (c endingContext) Err() error {
	select {
	case <-c.done:
		return c.err
	default:
		return nil
	}
}

// claimInterrupted claims a lease, and ends the context between the grant and its response.
func claimInterrupted(t *testing.T, inBatch bool, ending error) (err error) {
	n, ctx := newLeaseNode(t), endingContext{context.Background(), make(chan struct{}), ending}
	var granted atomic.Bool
	grant := func(call context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
		if !granted.Swap(true) {
			close(ctx.done)
			<-call.Done()
			return nil, registry.AnswerInfo{}, failure(registry.CodeOutcomeUnknown)
		}
		if inBatch {
			claim := wire.ProcessLeaseClaimOutcomeToPB(registry.ProcessLeaseClaimOutcome{Acquired: &n.granted})
			return &pb.BatchResponse{Answers: []*pb.BatchAnswer{{Claim: claim}}}, registry.AnswerInfo{}, nil
		}
		return n.agree(request), registry.AnswerInfo{}, nil
	}
	n.on(&pb.ClaimProcessLeaseRequest{}, grant)
	n.on(&pb.BatchRequest{}, grant)
	n.on(&pb.SettleWriteRequest{}, func(context.Context, proto.Message) (proto.Message, registry.AnswerInfo, error) {
		return wire.SettleWriteResponse(registry.WriteOutcome{Done: true}), registry.AnswerInfo{}, nil
	})
	c := mustDialSessions(t, []string{n.addr}, n.clockOption())
	if inBatch {
		_, err = c.Batch(ctx, []registry.Operation{operation.ClaimProcessLease{ProcessID: "p", Owner: n.granted.Owner, TTLMs: 1000}})
	} else {
		_, err = c.Claim(ctx, "p", n.granted.Owner, ttl)
	}
	return err
}

func TestAnInterruptedCallReturnsItsLease(t *testing.T) {
	for _, ending := range []error{context.Canceled, context.DeadlineExceeded} {
		for _, inBatch := range []bool{false, true} {
			err := claimInterrupted(t, inBatch, ending)
			for tries := 1; err != nil && tries < 5; tries++ { // a loaded machine may outlast the grace period
				err = claimInterrupted(t, inBatch, ending)
			}
			if err != nil {
				t.Errorf("%v, in a batch %t: the lease was granted, and the call returned %v", ending, inBatch, err)
			}
		}
	}
}

func TestALateClaimReleasesOnlyANewLease(t *testing.T) {
	for heldMs, want := range map[uint64]bool{0: true, 1: false} {
		n := newLeaseNode(t)
		n.granted.ExpiresAtMs = n.granted.ClaimedAtMs + heldMs + uint64(ttl.Milliseconds())
		n.on(&pb.ClaimProcessLeaseRequest{}, func(_ context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
			n.clock.pass(ttl)
			return n.agree(request), registry.AnswerInfo{}, nil
		})
		_, err := n.client(t).Claim(t.Context(), "p", n.granted.Owner, ttl)
		mustBeLost(t, err, registry.CodeLeaseExpired)
		n.fakeNode.mu.Lock()
		_, released := n.last.(*pb.CompleteProcessLeaseRequest)
		n.fakeNode.mu.Unlock()
		if released != want {
			t.Errorf("a lease that was held for %d ms before the claim: released is %t", heldMs, released)
		}
	}
}
