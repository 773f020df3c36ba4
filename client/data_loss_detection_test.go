package client

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// shown is what a client sends, in short.
func shown(seen *registry.Seen) string {
	if seen == nil {
		return ""
	}
	var positions []string
	for _, p := range seen.Positions {
		positions = append(positions, fmt.Sprintf("%d.%d", p.Revision, p.Word))
	}
	return fmt.Sprintf("%s token %d", strings.Join(positions, " "), seen.FencingToken)
}

// TestAClientSaysWhatItHasSeen: each call names what the answers before it told.
func TestAClientSaysWhatItHasSeen(t *testing.T) {
	var answered registry.AnswerInfo
	var refusal error
	var sent string
	node := newFakeNode(t, func(ctx context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
		seen, err := wire.SeenFrom(ctx)
		if err != nil {
			t.Error(err)
		}
		sent = shown(seen)
		if refusal != nil {
			return nil, answered, refusal
		}
		if _, ok := request.(*pb.ClaimProcessLeaseRequest); ok {
			lease := wire.ProcessLeaseToPB(registry.ProcessLease{ProcessID: "p", Owner: registry.LeaseOwnerIdentity{OwnerID: "o", IncarnationID: "i"}, LeaseToken: "t", FencingToken: 77})
			return &pb.ClaimProcessLeaseResponse{Outcome: &pb.ProcessLeaseClaimOutcome{Outcome: &pb.ProcessLeaseClaimOutcome_Acquired{Acquired: lease}}}, answered, nil
		}
		return responseTo(request), answered, nil
	})
	c := mustDial(t, []string{node.addr}, WithoutSessions(), WithRetryTimeout(0))
	at := func(cluster string, revision, word uint64) registry.AnswerInfo {
		return registry.AnswerInfo{ClusterID: cluster, Revision: revision, Word: word}
	}
	read := func(next registry.AnswerInfo, want string) {
		t.Helper()
		answered = next
		if err := readCall(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		if sent != want {
			t.Errorf("it sent %q, want %q", sent, want)
		}
	}
	claim := func(refused error) {
		t.Helper()
		refusal = refused
		_, err := c.ClaimProcessLease(t.Context(), "p", registry.LeaseOwnerIdentity{OwnerID: "o", IncarnationID: "i"}, 5000)
		if registry.CodeOf(err) != registry.CodeOf(refused) {
			t.Fatal(err)
		}
		refusal = nil
	}
	read(at("ours", 3, 0), "")
	read(at("ours", 5, 1), "")
	read(at("ours", 4, 1), "5.1 token 0") // a node that is behind
	read(at("other", 99, 9), "5.1 token 0")
	read(at("ours", 6, 2), "5.1 token 0")
	claim(nil)
	read(at("ours", 7, 2), "5.1 6.2 token 77")
	// A leader without the lost writes counts on. It does not make the client forget.
	claim(failure(registry.CodeHistoryLost))
	for word := range uint64(maxPositions) {
		read(at("ours", 100, 10+word), "5.1 7.2 token 77")
	}
	claim(nil)
	read(at("ours", 200, 20), "5.1 7.2 token 77")
	read(at("ours", 201, 20), "5.1 7.2 200.20 token 77")
	for word := range uint64(maxPositions) {
		answered = at("ours", 300+word, 30+word)
		if err := readCall(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	read(at("ours", 400, 37), "300.30 301.31 302.32 303.33 304.34 305.35 306.36 307.37 token 77")
}
