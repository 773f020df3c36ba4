package worker

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// attemptKey is the context key of the attempt whose step makes a call.
type attemptKey struct{}

// StateSize returns the size of the state, in percent of its quota, if err reports that a write did
// not fit.
func StateSize(err error) (percent uint64, full bool) {
	failed, ok := errors.AsType[*registry.Error](err)
	if !ok || failed == nil || failed.Fields.Field != "state" || failed.Fields.Limit == nil || failed.Fields.Value == nil {
		return 0, false
	}
	return *failed.Fields.Value * 100 / *failed.Fields.Limit, true
}

// noteRejections is an interceptor that notes the writes for which the state had no room. A handler
// cannot see them, because the client and package work retry them.
func (w *worker) noteRejections(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	err := invoke(ctx, method, request, response, conn, options...)
	a, ok := cmp.Or(ctx.Value(attemptKey{}), w.attemptOf(request)).(*attempt)
	if !ok {
		return err
	}
	if err == nil {
		if _, waited := a.rejectedCalls.LoadAndDelete(method); waited {
			a.note(func() { a.seen.Rejected.Stored = true })
		}
		return nil
	}
	// Once the lease is lost the job may have finished, and then it has no claim to the headroom.
	failed, _ := wire.ErrorFromStatus(err)
	if percent, full := StateSize(failed); full && a.run.Lease().Err() == nil {
		a.note(func() {
			if a.seen.Rejected == nil {
				a.seen.Rejected = &history.Rejection{Percent: percent}
			}
			a.seen.Rejected.Percent = min(a.seen.Rejected.Percent, percent)
		})
		a.rejectedCalls.Store(method, true)
	}
	return err
}
