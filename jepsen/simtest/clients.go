package simtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
	"github.com/holdfast-registry/holdfast/registry"
)

// The clients' hosts. Partitions never separate the operator from a node.
var (
	operatorHost = clientHost(0)
	producerHost = clientHost(1)
	leaseHosts   = []int{2, 3}
	workerHosts  = []int{4, 5}
)

// impatient clients give up during a fault, which leaves outcomes unknown.
var impatient = []client.Option{client.WithAttemptTimeout(time.Second), client.WithRetryTimeout(3 * time.Second)}

// dialer is a dial option that leaves the client's pipelining and batching on.
type dialer struct{ grpc.DialOption }

func (dialer) OnlyDials() {}

// dial returns a client that is closed when its process is killed or the run ends.
func (s *simulation) dial(from *simnet.Endpoint, options ...client.Option) *client.Client {
	var addrs []string
	for _, i := range s.random.Perm(s.settings.Voters + 1) {
		addrs = append(addrs, addrOf(nodeHost(i)))
	}
	dial := grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return from.DialContext(ctx, "tcp", addr) })
	c, err := client.Dial(addrs, append([]client.Option{client.WithDialOptions(dialer{dial})}, options...)...)
	s.must(err)
	s.background.Go(func() {
		select {
		case <-from.Killed():
		case <-s.ctx.Done():
		}
		c.Close()
	})
	return c
}

// insist repeats a call for as long as the cluster is unavailable or full. Any other error is a violation,
// such as a job that has failed or an acknowledged one that does not exist.
func (s *simulation) insist(what string, call func() error) {
	unavailable := []registry.Code{registry.CodeNoLeader, registry.CodeNotLeader, registry.CodeOutcomeUnknown, registry.CodeOverloaded}
	for s.ctx.Err() == nil {
		switch err := call(); {
		case err == nil:
			return
		case retry.StateFull(err) && s.stateFull.Load():
			s.count("state-full")
		case !slices.Contains(unavailable, registry.CodeOf(err)):
			s.violated("%s: %v", what, err)
		}
		retry.Sleep(s.ctx, time.Second)
	}
}

const eventType = "entry"

func registration(id string) model.RegisterProcess {
	return model.RegisterProcess{Registration: registry.ProcessRegistration{
		ID: id, Disposition: registry.Rerunnable, Fencing: registry.FencingRequired,
		Input:      registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON("null")},
		Identity:   registry.ProcessIdentity{Kind: "external"},
		EventTypes: []registry.ProcessEventType{{Name: eventType, PayloadSchema: registry.JSON("{}")}},
	}}
}

// write makes a recorded write, and reports whether it was acknowledged.
func (s *simulation) write() bool {
	s.lastWrite++
	op := s.operator.Do(s.ctx, registration(fmt.Sprint("write-", s.lastWrite)))
	s.lastWriteError = op.Error
	s.lastWriteMs = op.Info.ClockMs
	s.checkClock(op.Info.ClockMs)
	return op.Outcome == history.OK
}

// startLeaseClients starts clients that compete for leases until ctx is done. Every other one has no
// session, so its lost responses stay unknown.
func (s *simulation) startLeaseClients(ctx context.Context, running *sync.WaitGroup) {
	for i, host := range leaseHosts {
		options := impatient
		if i%2 == 1 {
			options = append([]client.Option{client.WithoutSessions()}, impatient...)
		}
		name := fmt.Sprint("c", i+1)
		c := &leaseClient{
			Client: workload.NewClient(name, s.dial(s.network.Attach(clientHost(host)), options...), s.recorder),
			name:   name, random: rand.New(rand.NewPCG(s.Seed, uint64(host))),
		}
		running.Go(func() {
			for retry.Sleep(ctx, between(c.random, time.Second, 10*time.Second)) {
				// A new process every few minutes keeps the event logs short.
				c.holdLease(ctx, fmt.Sprint("lease-", int(time.Since(s.trace.began)/(3*time.Minute))))
			}
		})
	}
}

// leaseClient makes recorded calls.
type leaseClient struct {
	*workload.Client
	name   string
	random *rand.Rand
	// registered is the last process that it knows to exist, and count makes its writes unique.
	registered string
	count      int
}

// holdLease claims a lease, and renews it and appends under it, often after it has expired.
func (c *leaseClient) holdLease(ctx context.Context, id string) {
	if c.registered != id && c.Do(ctx, registration(id)).Outcome != history.OK {
		return
	}
	c.registered = id
	// The read must include what the other client has just written.
	c.Do(ctx, model.GetProcessLease{ProcessID: id})
	c.count++
	ttl := between(c.random, time.Second, 10*time.Second)
	ttlMs := uint64(ttl.Milliseconds())
	owner := registry.LeaseOwnerIdentity{OwnerID: c.name, IncarnationID: fmt.Sprint(c.name, "-", c.count)}
	claim := c.Do(ctx, model.ClaimProcessLease{ProcessID: id, Owner: owner, TTLMs: ttlMs})
	if claim.Outcome != history.OK || claim.Answer.Busy {
		return
	}
	lease := *claim.Answer.Lease
	for range 1 + c.random.IntN(5) {
		retry.Sleep(ctx, between(c.random, 0, ttl*3/4))
		switch c.random.IntN(4) {
		case 0:
			c.Do(ctx, model.RenewProcessLease{Lease: lease, TTLMs: ttlMs})
		case 1:
			c.Do(ctx, model.GetProcessLease{ProcessID: id})
		default:
			c.count++
			payload := fmt.Sprintf(`{"by":%q,"count":%d,"token":%d}`, c.name, c.count, lease.FencingToken)
			c.Do(ctx, model.AppendEvent{ProcessID: id, Fence: lease.Fence(), Request: registry.ProcessEventAppendRequest{EventType: eventType, Payload: registry.JSON(payload)}})
		}
	}
	if c.random.IntN(3) > 0 {
		c.Do(ctx, model.CompleteProcessLease{Completion: registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: lease.LeaseToken}})
	}
}
