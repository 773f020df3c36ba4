package integration_test

import (
	"context"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
	"github.com/holdfast-registry/holdfast/work"
)

// The in-memory registry does not show this, because all of its attempts are supervised from the start.
func TestAttempt_GoexitBeforeTheSupervisorStarts(t *testing.T) {
	t.Parallel()
	c := dial(t, nodetest.Start(t, 1, nil))
	jobs := submitBacklog(t, c, 3, work.Attempts(1))
	startWorker(t, c, func(context.Context, *work.Run, any) (any, error) {
		runtime.Goexit()
		return nil, nil
	}, work.WithConcurrency(1))
	for _, job := range jobs {
		if output := awaitState(t, c, job.ID, registry.StateFailed).Status.AwaitOutput; output.Code != work.FailurePanic {
			t.Errorf("%s has failed with %+v", job.ID, output)
		}
	}
}

func TestAttempt_StoredResultWhoseResponseIsLost(t *testing.T) {
	t.Parallel()
	nodes := nodetest.Start(t, 1, nil)
	var lost atomic.Bool
	loseOne := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := invoke(ctx, method, request, response, conn, opts...)
		if err == nil && strings.HasSuffix(method, "/Batch") && lost.CompareAndSwap(false, true) {
			return wire.ErrorToStatus(registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the response was lost"))
		}
		return err
	}
	// Without sessions, the client cannot repeat the write, so the worker has to resolve its outcome.
	lossy, err := client.Dial(nodes.Addrs(), client.WithoutSessions(), client.WithDialOptions(grpc.WithUnaryInterceptor(loseOne)))
	check(t, err)
	t.Cleanup(func() { lossy.Close() })
	submitBacklog(t, dial(t, nodes), 1)
	settled := make(chan work.Settled, 10)
	startWorker(t, lossy, func(context.Context, *work.Run, any) (any, error) { return 1, nil },
		work.WithObserver(func(s work.Settled) { settled <- s }))
	if s := next(t, settled, "the end of the attempt"); s.Outcome != work.OutcomeCompleted || !lost.Load() {
		t.Errorf("the attempt is %s, and a response was lost: %v", s.Outcome, lost.Load())
	}
}

func TestAttempt_SlowObserverDelaysNoOtherJob(t *testing.T) {
	t.Parallel()
	const count = 50
	c := dial(t, nodetest.Start(t, 1, nil))
	submitBacklog(t, c, count)
	settled, proceed := make(chan work.Settled, count), make(chan struct{})
	defer close(proceed)
	startWorker(t, c, func(context.Context, *work.Run, any) (any, error) { return 1, nil }, work.WithConcurrency(count),
		work.WithObserver(func(s work.Settled) {
			settled <- s
			<-proceed
		}))
	for range count {
		if s := next(t, settled, "the end of an attempt"); s.Outcome != work.OutcomeCompleted {
			t.Errorf("%s is %s", s.JobID, s.Outcome)
		}
	}
}
