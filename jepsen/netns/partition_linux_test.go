//go:build slow

package netns_test

import (
	"errors"
	"os"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/holdfast-registry/holdfast/internal/app/faultnet"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/jepsen/netns"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// TestCallsThroughAFollowerGoOnSoonAfterACut cuts the link between a follower
// and its leader as a broken switch does: what TCP sent is lost, and it sends
// again after pauses that double. A proxy cannot show that.
func TestCallsThroughAFollowerGoOnSoonAfterACut(t *testing.T) {
	prereqtest.Root(t)
	prereqtest.Binary(t, "ip")
	paralleltest.Await(t)
	paralleltest.ChangesNetwork(t)
	net, err := netns.New()
	if err != nil {
		t.Fatal(err)
	}
	defer net.Close()
	binary, err := gobuild.Holdfast(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	cluster, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: t.TempDir(), Place: net.Place})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	if err := errors.Join(cluster.Start(), cluster.AwaitReady(t.Context())); err != nil {
		for _, n := range cluster.Nodes() {
			log, _ := os.ReadFile(n.LogPath())
			t.Logf("%s", log)
		}
		t.Fatal(err)
	}
	place, err := cluster.Leader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	leader, follower := cluster.Node(place).ID, cluster.Node((place+1)%cluster.Len())
	// Our own client would go to the leader by itself.
	conn, err := grpc.NewClient(follower.Addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	through := pb.NewRegistryClient(conn)
	if _, err := through.ListProcesses(t.Context(), &pb.ListProcessesRequest{}); err != nil {
		t.Fatal(err)
	}
	for _, link := range []faultnet.Link{{From: leader, To: follower.ID}, {From: follower.ID, To: leader}} {
		if err := net.Set(link, faultnet.Rule{Cut: true}); err != nil {
			t.Fatal(err)
		}
	}
	answered := make(chan time.Time, 1)
	go func() {
		for t.Context().Err() == nil {
			if _, err := through.ListProcesses(t.Context(), &pb.ListProcessesRequest{}); err == nil {
				answered <- time.Now()
				return
			}
			time.Sleep(10 * time.Millisecond)
		}
	}()
	// TCP sends again after some 0.2, 0.6, 1.4, 3 and 6.2 seconds.
	time.Sleep(3300 * time.Millisecond)
	if err := net.Heal(); err != nil {
		t.Fatal(err)
	}
	healed := time.Now()
	select {
	case at := <-answered:
		took := at.Sub(healed)
		t.Logf("the first answer came %v after the cut", took)
		if took < 0 || took > 2*time.Second {
			t.Error("it came too early or too late")
		}
	case <-time.After(nodetest.Patience):
		t.Error("no call was answered after the cut")
	}
}
