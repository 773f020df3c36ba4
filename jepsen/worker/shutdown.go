package worker

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/holdfast-registry/holdfast/transport/pb"
)

// claimWait is how long a shutdown waits for a claim to interrupt.
const claimWait = time.Second

// shutdown stops a worker while the response to a claim is on its way, which is when a lease can
// leak. That takes about a millisecond, so a signal alone would rarely hit it.
type shutdown struct {
	// requested is done once the signal has come, and stop then stops the worker.
	requested context.Context
	stop      context.CancelFunc
	// interrupted lets the call through that recovers the lost response.
	interrupted atomic.Bool
}

// newShutdown returns a context that is done soon after requested is.
func newShutdown(requested context.Context) (context.Context, *shutdown) {
	ctx, stop := context.WithCancel(context.WithoutCancel(requested))
	context.AfterFunc(requested, func() { time.AfterFunc(claimWait, stop) })
	return ctx, &shutdown{requested: requested, stop: stop}
}

// interruptClaim stops the worker at the first claim that is granted after the signal. Its response
// is lost, as that of any call whose context ends.
func (s *shutdown) interruptClaim(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	err := invoke(ctx, method, request, response, conn, options...)
	granted, isClaim := response.(*pb.ClaimNextResponse)
	if err != nil || !isClaim || len(granted.Claims) == 0 || s.requested.Err() == nil || !s.interrupted.CompareAndSwap(false, true) {
		return err
	}
	s.stop()
	<-ctx.Done()
	granted.Reset()
	return status.FromContextError(ctx.Err()).Err()
}
