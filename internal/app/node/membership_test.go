package node_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"

	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

func mustRefuse(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, registry.ErrInvalidArgument) || !strings.Contains(err.Error(), text) {
		t.Errorf("%v, want a refusal that says %q", err, text)
	}
}

// TestMembersChangeOnlyWhereAMajorityStays is about mistakes of operators while
// one of three nodes is dead.
func TestMembersChangeOnlyWhereAMajorityStays(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	c := nodetest.Start(t, 3, nil)
	ctx := bounded(t)
	lead := c.AwaitLeader()
	dead, live := (lead+1)%3, (lead+2)%3
	leader := c.Nodes[lead]
	c.Stop(dead)
	mustRefuse(t, leader.RemoveMember(ctx, c.Peers[live].ID, false), c.Peers[dead].ID+" is unreachable")
	mustRefuse(t, leader.RemoveMember(ctx, "n9", false), "n9 is not a member")
	mustRefuse(t, leader.AddMember(ctx, c.Peers[live].ID, nodetest.FreeAddrs(t, 1)[0], false), "node "+c.Peers[live].ID+" is unreachable at")
	mustRefuse(t, leader.AddMember(ctx, "n9", c.Peers[live].Addr, false), "node n9 is unreachable at")
	fresh := c.Join()
	mustRefuse(t, leader.AddMember(ctx, "n4", c.Peers[fresh].Addr, false), c.Peers[dead].ID+" is unreachable")
	for range 2 { // a client repeats a removal whose response was lost
		if err := leader.RemoveMember(ctx, c.Peers[dead].ID, false); err != nil {
			t.Fatal(err)
		}
	}
	if err := leader.AddMember(ctx, "n4", c.Peers[fresh].Addr, false); err != nil {
		t.Fatal(err)
	}
	if _, err := leader.RegisterProcess(ctx, registration("p")); err != nil {
		t.Fatal(err)
	}

	// The dead one comes back, first with its folder and then without.
	c.StartNode(dead, c.Dir(dead))
	if err := <-c.Fatals; !errors.Is(err, cluster.ErrRemoved) {
		t.Errorf("the removed node ends with %v", err)
	}
	c.Stop(dead)
	if err := os.RemoveAll(c.Dir(dead)); err != nil {
		t.Fatal(err)
	}
	c.Peers = c.Peers[:3] // as it was started before
	c.StartNode(dead, c.Dir(dead))
	awaitStandstill(t, c.Nodes[dead], c.Peers[dead].ID+" was removed from cluster")
	mustRefuse(t, leader.AddMember(ctx, c.Peers[dead].ID, c.Peers[dead].Addr, false), "its ID cannot be reused")
}

// TestRemovingTheLeaderLeavesNoWriteInDoubt removes it under writes.
func TestRemovingTheLeaderLeavesNoWriteInDoubt(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3, nil)
	ctx := bounded(t)
	lead := c.AwaitLeader()
	client := dial(t, c.Addrs())
	if _, err := client.RegisterProcess(ctx, registration("p")); err != nil {
		t.Fatal(err)
	}
	stop := make(chan struct{})
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() {
			for i := w; ; i += 4 {
				select {
				case <-stop:
					return
				default:
				}
				if _, err := note(ctx, client, "p", i); errors.Is(err, registry.ErrOutcomeUnknown) {
					t.Errorf("write %d: %v", i, err)
				}
			}
		})
	}
	err := client.RemoveMember(ctx, c.Peers[lead].ID, false)
	close(stop)
	writers.Wait()
	if err != nil {
		t.Fatal(err)
	}
	if err := <-c.Fatals; !errors.Is(err, cluster.ErrRemoved) {
		t.Errorf("the removed node ends with %v", err)
	}
}

// TestANodeJoinsUnderALeaderThatJoinedBefore adds a node whose log is read from
// its beginning, at which the cluster did not have its present leader yet, in
// several pieces: having read the first one it must go on to take the others from
// that leader.
func TestANodeJoinsUnderALeaderThatJoinedBefore(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, func(config *node.Config) { config.Timing = nodetest.Timing })
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience/2)
	defer cancel()
	addrs := append(c.Addrs(), nodetest.FreeAddrs(t, 2)...)
	writer := dial(t, addrs)
	write := func(id string, events int) {
		t.Helper()
		if _, err := writer.RegisterProcess(ctx, registration(id)); err != nil {
			t.Fatal(err)
		}
		inParallel(t, events, func(i int) error {
			_, err := note(ctx, writer, id, i)
			return err
		})
	}
	join := func(id, addr string) {
		t.Helper()
		joining, err := node.Start(t.Context(), node.Config{
			ID: id, DataDir: t.TempDir(), Addr: addr, Advertise: addr, Timing: nodetest.Timing, Version: "test",
			Fatal: func(err error) { c.Fatals <- err }, Logger: nodetest.Logger(t),
		})
		if err != nil {
			t.Fatal(err)
		}
		c.Nodes = append(c.Nodes, joining) // which closes it
		if err := writer.AddMember(ctx, id, addr, false); err != nil {
			t.Fatalf("add %s: %v", id, err)
		}
	}
	write("first", 3000)
	join("n2", addrs[1])
	// On a busy machine n1 may win it back.
	nodetest.Eventually(t, "n2 leads", func() error {
		if leader := c.AwaitLeader(); leader == 1 {
			return nil
		}
		return errors.Join(errors.New("n1 leads"), writer.TransferLeadership(ctx, "n2"))
	})
	write("second", 10)
	join("n3", addrs[2])
	state, err := writer.VerifyState(ctx)
	if err != nil || !state.Agree || len(state.Members) != 3 {
		t.Errorf("%+v, %v", state, err)
	}
}
