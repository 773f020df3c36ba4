package node_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/core/certs"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/httpapi"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// The SDKs read these fields to tell a slow leader from a node that is gone.
func TestProbe_NamesTheNodeTheLeaderAndTheMembers(t *testing.T) {
	t.Parallel()
	c := nodetest.StartWithFixedLeader(t, 3, func(config *node.Config) { config.HTTPAddr = "127.0.0.1:0" })
	leader := c.Peers[c.AwaitLeader()].ID
	for i, n := range c.Nodes {
		nodetest.Eventually(t, "the node knows its cluster", func() error {
			response, err := http.Post("http://"+n.HTTPAddr()+httpapi.Prefix+"DurabilityTier", "application/json", strings.NewReader("{}"))
			if err != nil {
				return err
			}
			defer response.Body.Close()
			var body struct {
				Tier        string   `json:"tier"`
				NodeID      string   `json:"node_id"`
				MemberAddrs []string `json:"member_addrs"`
			}
			if err := json.NewDecoder(response.Body).Decode(&body); err != nil {
				return err
			}
			info := answerInfo(response.Header.Get(httpapi.AnswerHeader))
			hasMembers := slices.Equal(slices.Sorted(slices.Values(body.MemberAddrs)), slices.Sorted(slices.Values(c.Addrs())))
			if body.Tier != "Durable" || body.NodeID != c.Peers[i].ID || !hasMembers || info.LeaderID != leader || info.Term == 0 || info.MembersHash == 0 {
				return fmt.Errorf("the body is %+v, and the header %+v", body, info)
			}
			return nil
		})
	}
}

func TestProbe_ReportsAnotherClusterBeforeAnUnknownToken(t *testing.T) {
	t.Parallel()
	s := startSecured(t, 1)
	secure := credentials.NewTLS(must(certs.Open(certs.Files{CA: s.file("ca")})).ClientTLS())
	conn := must(grpc.NewClient(s.Addrs()[0], grpc.WithTransportCredentials(secure)))
	defer conn.Close()
	ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer holdfast_unknown", wire.ClusterKey, "former")

	_, err := pb.NewRegistryClient(conn).DurabilityTier(ctx, new(pb.DurabilityTierRequest))
	if failed, _ := wire.ErrorFromStatus(err); failed == nil || failed.Code != registry.CodeOtherCluster {
		t.Errorf("the probe got %v", err)
	}
	_, err = pb.NewRegistryClient(conn).GetProcess(ctx, &pb.GetProcessRequest{ProcessId: "p"})
	if failed, _ := wire.ErrorFromStatus(err); failed == nil || failed.Code != registry.CodeUnauthenticated {
		t.Errorf("another call got %v", err)
	}
}
