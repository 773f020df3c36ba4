//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
)

// startClocks starts three real nodes, each with a wall clock of its own.
func startClocks(t *testing.T, clock func(id string) string) (*localcluster.Cluster, *client.Client) {
	t.Helper()
	t.Parallel()
	paralleltest.Await(t)
	cluster, err := localcluster.NewCluster(localcluster.Options{
		Binary: binary, Dir: t.TempDir(), Args: nodetest.FastFlags, Env: func(id string) []string { return []string{clock(id)} },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cluster.Close() })
	c, err := client.Dial(cluster.Addrs())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := errors.Join(cluster.Start(), cluster.AwaitReady(t.Context())); err != nil {
		t.Fatal(err)
	}
	return cluster, c
}

// TestWallClocksAnHourApartEndNoLease has each of three real nodes lead under a
// lease that lasts a minute, with wall clocks two hours apart at the most.
// Covers G6.
func TestWallClocksAnHourApartEndNoLease(t *testing.T) {
	offsets := map[string]string{"n1": "0s", "n2": "1h", "n3": "-1h"}
	cluster, c := startClocks(t, func(id string) string { return "HOLDFAST_TEST_WALL_OFFSET=" + offsets[id] })
	nodetest.Eventually(t, "the process is registered", func() error {
		_, err := c.RegisterProcess(t.Context(), note("held"))
		return err
	})
	holder := registry.LeaseOwnerIdentity{OwnerID: "holder", IncarnationID: "1"}
	claim, err := c.ClaimProcessLease(t.Context(), "held", holder, 60_000)
	if err != nil || claim.Acquired == nil {
		t.Fatalf("%+v, %v", claim, err)
	}
	lease := *claim.Acquired
	created, clocks := uint64(0), []uint64{}
	for i := range 2 * cluster.Len() {
		to := cluster.Node(i % cluster.Len()).ID
		nodetest.Eventually(t, to+" leads", func() error {
			status, err := c.ClusterStatus(t.Context())
			if err != nil || status.Leader == to {
				return err
			}
			return errors.Join(c.TransferLeadership(t.Context(), to), fmt.Errorf("%s still leads", status.Leader))
		})
		var answer registry.AnswerInfo
		nodetest.Eventually(t, "a process is registered under "+to, func() error {
			record, err := c.RegisterProcess(registry.WithAnswerInfo(t.Context(), &answer), note(fmt.Sprint("p", i)))
			if err == nil && record.CreatedAtMs < created {
				t.Fatalf("created_at went back from %d to %d under %s", created, record.CreatedAtMs, to)
			}
			created = max(created, record.CreatedAtMs)
			return err
		})
		clocks = append(clocks, answer.ClockMs)
		nodetest.Eventually(t, "somebody else claims", func() error {
			claim, err := c.ClaimProcessLease(t.Context(), "held", registry.LeaseOwnerIdentity{OwnerID: "other", IncarnationID: "1"}, 60_000)
			if err == nil && claim.Acquired != nil {
				t.Fatalf("the lease was taken under %s: %+v", to, claim.Acquired)
			}
			return err
		})
		if lease, err = c.RenewProcessLease(t.Context(), lease, 60_000); err != nil {
			t.Fatalf("renew under %s: %v", to, err)
		}
	}
	if ahead := time.Duration(int64(slices.Max(clocks))-time.Now().UnixMilli()) * time.Millisecond; ahead > time.Minute {
		t.Errorf("the cluster's clock is %v ahead: it went by the one node that is wrong", ahead)
	}
}

func note(id string) registry.ProcessRegistration {
	return registry.ProcessRegistration{
		ID: id, Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "external"},
		Input:      registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON("null")},
		EventTypes: []registry.ProcessEventType{{Name: "note", PayloadSchema: registry.JSON("{}")}},
	}
}

const tenYears = 10 * 365 * 24 * time.Hour

// TestClocksTenYearsAheadDeleteNothingYoung has first one node lead that is ten
// years ahead, then all, while a worker goes on. The cluster's clock is mended under
// that load.
func TestClocksTenYearsAheadDeleteNothingYoung(t *testing.T) {
	dir := t.TempDir()
	clockOf := func(id string) string { return filepath.Join(dir, id+".clock") }
	cluster, c := startClocks(t, func(id string) string { return "HOLDFAST_TEST_WALL_OFFSET_FILE=" + clockOf(id) })

	// The worker ends one process after the other, and holds a lease all the time.
	if _, err := c.RegisterProcess(t.Context(), note("held")); err != nil {
		t.Fatal(err)
	}
	claim, err := c.ClaimProcessLease(t.Context(), "held", registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, 30_000)
	if err != nil || claim.Acquired == nil {
		t.Fatalf("%+v, %v", claim, err)
	}
	ended := make(chan struct{})
	worked := make(chan error, 1)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	go func() {
		lease := *claim.Acquired
		for i := 0; ; i++ {
			id := fmt.Sprint("p", i)
			_, err := c.RegisterProcess(ctx, note(id))
			if err == nil {
				_, err = c.CompleteProcess(ctx, id, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil)
			}
			if err == nil {
				lease, err = c.RenewProcessLease(ctx, lease, 30_000)
			}
			if ctx.Err() != nil {
				worked <- nil
				return
			}
			if err != nil && registry.IsDefinite(err) && registry.CodeOf(err) != registry.CodeNoLeader && registry.CodeOf(err) != registry.CodeNotLeader {
				worked <- fmt.Errorf("%s: %w", id, err)
				return
			}
			select {
			case ended <- struct{}{}:
			default:
			}
		}
	}()
	awaitWork := func() {
		t.Helper()
		select {
		case <-ended:
		case err := <-worked:
			t.Fatalf("the worker was stopped: %v", err)
		case <-time.After(patience):
			t.Fatal("the worker stands still")
		}
	}
	lead := func(i int) {
		t.Helper()
		to := cluster.Node(i).ID
		nodetest.Eventually(t, to+" leads", func() error {
			status, err := c.ClusterStatus(t.Context())
			if err != nil || status.Leader == to {
				return err
			}
			return errors.Join(c.TransferLeadership(t.Context(), to), fmt.Errorf("%s still leads", status.Leader))
		})
	}
	// prune deletes what is older than an hour by the cluster's clock, as operators do.
	prune := func() (registry.ProcessPruneReport, error) {
		t.Helper()
		awaitWork()
		var answer registry.AnswerInfo
		if _, err := c.GetProcess(registry.WithAnswerInfo(t.Context(), &answer), "held"); err != nil {
			t.Fatal(err)
		}
		report, err := c.PruneTerminalProcesses(t.Context(), answer.ClockMs-uint64(time.Hour.Milliseconds()))
		if report.PrunedProcesses != 0 {
			t.Fatalf("processes that had just ended were deleted: %+v, %v", report, err)
		}
		return report, err
	}
	setAhead := func(ids ...string) {
		t.Helper()
		for _, id := range ids {
			if err := os.WriteFile(clockOf(id), []byte(tenYears.String()), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}

	setAhead("n1")
	lead(1)
	lead(0)
	if _, err := prune(); err != nil {
		t.Errorf("a prune while n1 leads, whose clock alone is wrong: %v", err)
	}
	setAhead("n2", "n3")
	lead(1)
	for _, id := range []string{"n1", "n2", "n3"} {
		if err := os.Remove(clockOf(id)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := prune(); registry.CodeOf(err) != registry.CodeInvalidArgument {
		t.Errorf("a prune by a clock that is ten years ahead: %v", err)
	}
	if err := c.MendClock(t.Context()); err != nil {
		t.Fatal(err)
	}
	awaitWork()
	if _, err := prune(); err != nil {
		t.Errorf("a prune after the clock was mended: %v", err)
	}
	status, err := c.ClusterStatus(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range status.Members {
		if gap := time.Duration(int64(m.ClockMs)-time.Now().UnixMilli()) * time.Millisecond; gap.Abs() > time.Minute {
			t.Errorf("the cluster's clock on %s is %v off", m.ID, gap)
		}
	}
	stop()
	if err := <-worked; err != nil {
		t.Errorf("the worker was stopped: %v", err)
	}
}
