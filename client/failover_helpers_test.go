package client

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// fakeCluster is a set of fake nodes that agree on a leader, and that a test can freeze.
type fakeCluster struct {
	t *testing.T
	// unidentified makes probes tell no ID, members or term, so that every node stays as unknown to the
	// client as one that went silent before its first probe.
	unidentified bool
	// busy makes every message of a watch a change, so that no silence causes a probe.
	busy bool

	mu      sync.Mutex
	members []*clusterNode
	// idleTerms is for how many terms after the first a long poll finds no job.
	idleTerms uint64
	leader    *clusterNode
	term      uint64
	started   int
}

type clusterNode struct {
	*fakeNode
	id string
	// The cluster's lock guards the rest.
	frozen, cutOff, ignoresProbes bool
	// delay applies to every call but the probe.
	delay time.Duration
	// instead, if set, responds to every call.
	instead answerFunc
	// recordID is in the response to GetProcess.
	recordID string
	// requestIDs has those of the writes that have arrived.
	requestIDs []uint64
}

// inSimulatedTime runs a test that asserts how long a stall lasts. Under the race detector the clock
// is real, and then mustEndWithin checks nothing but the outcome.
func inSimulatedTime(t *testing.T, name string, test func(t *testing.T, cluster *fakeCluster)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		sockettest.Simulate(t, func(t *testing.T) {
			cluster := &fakeCluster{t: t}
			for range 3 {
				cluster.add()
			}
			cluster.elect(cluster.members[0])
			test(t, cluster)
		})
	})
}

func mustEndWithin(t *testing.T, limit time.Duration, call func() error) {
	t.Helper()
	began := time.Now()
	if err := call(); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); simtime.Enabled && took > limit {
		t.Errorf("it took %v, want at most %v", took, limit)
	}
}

func (c *fakeCluster) with(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

func (c *fakeCluster) add() *clusterNode {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started++
	n := &clusterNode{id: fmt.Sprint("n", c.started)}
	respond := func(ctx context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
		return c.respond(ctx, n, request)
	}
	watch := func(_ any, stream grpc.ServerStream) error { return c.watch(n, stream) }
	n.fakeNode = serveFakeNode(c.t, sockettest.Listen(c.t), respond, grpc.UnknownServiceHandler(watch))
	c.members = append(c.members, n)
	return n
}

func (c *fakeCluster) remove(gone *clusterNode) {
	c.with(func() { c.members = slices.DeleteFunc(c.members, func(n *clusterNode) bool { return n == gone }) })
	gone.server.Stop()
}

func (c *fakeCluster) elect(leader *clusterNode) {
	c.with(func() { c.leader, c.term = leader, c.term+1 })
}

// depose freezes the leader, and elects a successor after the usual time.
func (c *fakeCluster) depose(successor *clusterNode) {
	c.with(func() { c.leader.frozen = true })
	time.AfterFunc(1200*time.Millisecond, func() { c.elect(successor) })
}

// addrs needs the lock, unless only the test changes the members.
func (c *fakeCluster) addrs() (addrs []string) {
	for _, n := range c.members {
		addrs = append(addrs, n.addr)
	}
	return addrs
}

func (c *fakeCluster) hash() uint32 {
	if c.unidentified {
		return 0
	}
	return crc32.ChecksumIEEE([]byte(strings.Join(c.addrs(), ",")))
}

func (c *fakeCluster) respond(ctx context.Context, n *clusterNode, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
	c.mu.Lock()
	info := registry.AnswerInfo{LeaderID: c.leader.id, LeaderAddr: c.leader.addr, Term: c.term, ClusterID: "own", MembersHash: c.hash()}
	if n.cutOff {
		info.LeaderID, info.LeaderAddr, info.LastContactMs = "", "", 1500
	}
	var response proto.Message
	delay, instead := n.delay, n.instead
	switch request := request.(type) {
	case *pb.DurabilityTierRequest:
		response, delay = &pb.DurabilityTierResponse{NodeId: n.id, MemberAddrs: c.addrs()}, 0
		if n.ignoresProbes {
			delay = time.Hour
		}
		if c.unidentified {
			response, info.Term = &pb.DurabilityTierResponse{}, 0
		}
	case *pb.OpenSessionRequest:
		response = &pb.OpenSessionResponse{SessionId: "session"}
	case *pb.CloseSessionRequest:
		response = &pb.CloseSessionResponse{}
	case *pb.ClaimNextRequest:
		response = &pb.ClaimNextResponse{}
		if c.term <= c.idleTerms+1 {
			delay = waitOf(request)
		}
	case *pb.ClaimProcessLeaseRequest:
		response = wire.ClaimProcessLeaseResponse(registry.ProcessLeaseClaimOutcome{Acquired: &registry.ProcessLease{ProcessID: "p", LeaseToken: "t", FencingToken: 1}})
	case *pb.RenewProcessLeaseRequest:
		response = &pb.RenewProcessLeaseResponse{Lease: request.GetLease()}
	case *pb.GetProcessRequest:
		response = &pb.GetProcessResponse{Record: wire.ProcessRecordToPB(registry.ProcessRecord{ProcessRegistration: registry.ProcessRegistration{ID: n.recordID}})}
	case *pb.AckWakeRequest:
		n.requestIDs = append(n.requestIDs, request.GetSession().GetSequence())
		response = responseTo(request)
	default:
		response = responseTo(request)
	}
	if n.frozen {
		delay = time.Hour
	}
	c.mu.Unlock()
	if instead != nil {
		return instead(ctx, request)
	}
	if delay > 0 {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil, registry.AnswerInfo{}, ctx.Err()
		}
	}
	return response, info, nil
}

// watch serves WatchChanges: each new term is a change, and there is a heartbeat every second.
func (c *fakeCluster) watch(n *clusterNode, stream grpc.ServerStream) error {
	var reported uint64
	for stream.Context().Err() == nil {
		c.mu.Lock()
		message, frozen := &pb.WatchChangesResponse{}, n.frozen
		if (c.busy || c.term > reported) && !n.cutOff {
			reported = c.term
			message = wire.WatchedChangesToPB(registry.WatchedChanges{
				Changes: []registry.ProcessChange{{Revision: c.term, ProcessID: "p", Life: 1, Kind: registry.ChangeRegistered}},
				Cursor:  registry.ChangeCursor{Revision: c.term},
			})
		}
		message.MembersHash = c.hash()
		c.mu.Unlock()
		if !frozen {
			_ = stream.SendMsg(message)
		}
		select {
		case <-time.After(time.Second):
		case <-stream.Context().Done():
		}
	}
	return nil
}

// awaitTerm reads a watch up to the change that a term has made.
func awaitTerm(t *testing.T, watch *ChangeWatch, term uint64) error {
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	for {
		change, err := watch.Next(ctx)
		if err != nil || change.Revision >= term {
			return err
		}
	}
}

// dial returns a client that has made a write, and has learned what it can from that.
func (c *fakeCluster) dial(addrs []string, opts ...Option) *Client {
	client := mustDialSessions(c.t, addrs, opts...)
	mustCall(c.t, client, writeCall)
	if !c.unidentified {
		awaitMembers(c.t, c, client)
	}
	return client
}

func (c *fakeCluster) probes() (sum int) {
	for _, n := range c.members {
		sum += n.probes()
	}
	return sum
}
