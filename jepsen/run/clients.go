package run

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
)

// One call in lateCalls of a client with lanes is held up, for mostDelay at most. Many later
// writes overtake it, so that a session nearly always has a gap in its answers.
const lateCalls, mostDelay = 4, 150 * time.Millisecond

// dialClient makes the client with a number, and its lanes: callers that share the client and
// its session. The caller closes the client.
func (r *run) dialClient(i int, credentials []client.Option) (*client.Client, []*workload.Client, error) {
	options := append([]client.Option{client.WithAttemptTimeout(time.Second), client.WithRetryTimeout(2 * time.Second)}, credentials...)
	if r.VM != "" {
		options = append(options, client.WithDialOptions(grpc.WithChainUnaryInterceptor(paceCall)))
	}
	names := []string{fmt.Sprint("c", i+1)}
	switch {
	case i%2 == 1 && !r.workload.LosesAnswers:
		// A session leaves few outcomes unknown.
		options = append(options, client.WithoutSessions())
	case r.workload.Lanes > 1:
		options = append(options, client.WithDialOptions(grpc.WithChainUnaryInterceptor(delayCall)))
		for lane := 2; lane <= r.workload.Lanes; lane++ {
			names = append(names, fmt.Sprint(names[0], history.LaneMark, lane))
		}
	}
	c, err := client.Dial(r.cluster.Addrs(), options...)
	if err != nil {
		return nil, nil, err
	}
	var lanes []*workload.Client
	for _, name := range names {
		lanes = append(lanes, workload.NewClient(name, c, r.recorder))
	}
	return c, lanes, nil
}

// delayCall holds a call up after it got its stamp, as a busy machine does. On loopback the
// writes of a session would nearly always arrive in their order.
func delayCall(ctx context.Context, method string, request, answer any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	if rand.N(lateCalls) == 0 {
		time.Sleep(rand.N(mostDelay))
	}
	return invoke(ctx, method, request, answer, conn, options...)
}
