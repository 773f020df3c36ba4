package client

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// probe asks a node who leads and who the members are, and records the response. The error has the
// gRPC code Canceled after the timeout.
func (c *Client) probe(ctx context.Context, to *target, timeout time.Duration) (registry.AnswerInfo, error) {
	// With a deadline, the probe would be pipelined, and could wait behind slow calls.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(timeout, cancel).Stop()
	var trailer metadata.MD
	response, err := pb.NewRegistryClient(to.conn).DurabilityTier(ctx, new(pb.DurabilityTierRequest), grpc.Trailer(&trailer))
	if err != nil {
		return registry.AnswerInfo{}, err
	}
	answer, _ := wire.AnswerFromTrailer(trailer)
	c.targets.learnLeader(to, answer)
	c.targets.learnMembers(to, answer, response)
	return answer, nil
}

// isRejection reports whether a node or a gateway has responded to a probe with this error.
func isRejection(err error) bool {
	_, answered := wire.ErrorFromStatus(err)
	return answered || !slices.Contains([]codes.Code{codes.OK, codes.Canceled, codes.Unavailable}, status.Code(err))
}

// probeInBackground probes a node, unless that is already in flight. It calls rejected if the node
// or a gateway rejects the probe.
func (c *Client) probeInBackground(to *target, rejected func()) {
	if c.options.anonymous() || to.probing.Swap(true) {
		return
	}
	go func() {
		defer to.probing.Store(false)
		if _, err := c.probe(c.ctx, to, c.options.attemptTimeout); isRejection(err) {
			rejected()
		}
	}()
}

// checkMembers fetches the members if a response shows that they have changed. The hash is 0 if
// the node knows no members.
func (c *Client) checkMembers(from *target, hash uint32) {
	if hash != 0 && hash != c.targets.membersHash.Load() {
		// A gateway that forbids the probe must not get one after every call.
		c.probeInBackground(from, func() { c.targets.membersHash.Store(hash) })
	}
}

// learnMembers records the response to a probe, and closes the connections to former members.
func (t *targets) learnMembers(from *target, answer registry.AnswerInfo, response *pb.DurabilityTierResponse) {
	t.mu.Lock()
	defer t.mu.Unlock()
	from.nodeID = response.GetNodeId()
	members := response.GetMemberAddrs()
	// A node without a leader may have missed changes.
	if len(members) == 0 || answer.LeaderID == "" {
		return
	}
	t.members = members[:min(len(members), maxLearned)]
	t.membersHash.Store(answer.MembersHash)
	for _, old := range t.all() {
		isMember := slices.ContainsFunc(members, func(addr string) bool { return strings.EqualFold(addr, old.addr) })
		if !isMember && !old.given && old != t.leader && old != t.fallback {
			delete(t.byAddr, strings.ToLower(old.addr))
			t.drain(old)
		}
	}
}

// known returns an endpoint for every address that was given or learned.
func (t *targets) known() []*target {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, addr := range t.members {
		t.learn(addr)
	}
	return t.all()
}

// failOver leaves an endpoint that has failed. Once all given addresses have, they may have been
// replaced, so the learned ones are probed. The first that knows a leader becomes the fallback.
func (c *Client) failOver(bad *target, silent bool) {
	if exhausted := c.targets.markFailed(bad, silent); !exhausted {
		return
	}
	for _, to := range c.targets.known() {
		if !to.given {
			c.probeInBackground(to, func() {})
		}
	}
}
