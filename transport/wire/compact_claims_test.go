package wire

import (
	"context"
	"fmt"
	"reflect"
	"testing"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

func similarClaims(kinds ...string) []registry.ClaimedProcess {
	claims := make([]registry.ClaimedProcess, len(kinds))
	for i, kind := range kinds {
		id, n := fmt.Sprint("job-", i), uint64(i+1)
		claims[i] = registry.ClaimedProcess{
			Lease:   registry.ProcessLease{ProcessID: id, Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, LeaseToken: "t" + id, FencingToken: n},
			Attempt: 1,
			Record: registry.ProcessRecord{
				ProcessRegistration: registry.ProcessRegistration{
					ID: id, Identity: registry.ProcessIdentity{Kind: kind}, Disposition: registry.Rerunnable, LimitKeys: []string{"b", "a"},
					Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(fmt.Sprint(i))}, EventTypes: rules.CompleteEventTypes(nil),
				},
				RegistrationHash: "hash" + id, CreatedAtMs: n, Life: n, Status: registry.ProcessStatus{State: registry.StateRunning},
			},
		}
	}
	return claims
}

func acceptingCompactClaims(ctx context.Context) context.Context {
	sent, _ := metadata.FromOutgoingContext(AcceptCompactClaims(ctx))
	return metadata.NewIncomingContext(ctx, sent)
}

func TestCompactClaimsDecodeLikeWholeOnes(t *testing.T) {
	claims := similarClaims("a", "a", "a", "b", "a", "a", "a", "a")
	claims[2].Record.Input.Metadata = nil
	claims[6].Record.Runs.Failures = 1
	want, err := ClaimNextResult(ClaimNextResponse(claims))
	if err != nil {
		t.Fatal(err)
	}
	text, err := proto.Marshal(ClaimNextResponseFor(acceptingCompactClaims(t.Context()), claims))
	received := new(pb.ClaimNextResponse)
	if err != nil || proto.Unmarshal(text, received) != nil {
		t.Fatal("the response does not survive the network: ", err)
	}
	if whole := len(received.Claims); whole != 5 {
		t.Errorf("%d claims are whole, want 5", whole)
	}
	got, err := ClaimNextResult(received)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, %v\nwant %+v", got, err, want)
	}
	got[1].Record.LimitKeys[0] = "changed"
	if got[0].Record.LimitKeys[0] != "b" {
		t.Error("two records share a list")
	}
}

func TestClaimsAreWholeUnlessTheCallerAsks(t *testing.T) {
	if response := ClaimNextResponseFor(t.Context(), similarClaims("a", "a")); len(response.Claims) != 2 || response.Compact != nil {
		t.Errorf("the response is %v", response)
	}
}

func TestACompactClaimNeedsAWholeOne(t *testing.T) {
	response := ClaimNextResponseFor(acceptingCompactClaims(t.Context()), similarClaims("a", "a"))
	response.Compact.Claims[0].After = 1
	if _, err := ClaimNextResult(response); err == nil {
		t.Error("a lease was dropped without an error")
	}
}
