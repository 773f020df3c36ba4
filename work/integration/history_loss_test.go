package integration_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// impatient returns a client that is told of a refusal soon.
func impatient(t *testing.T, nodes *nodetest.Cluster) *client.Client {
	t.Helper()
	c, err := client.Dial(nodes.Addrs(), client.WithRetryTimeout(100*time.Millisecond))
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// claim claims a job, through elections.
func claim(t *testing.T, c *client.Client, id string) *registry.ProcessLease {
	t.Helper()
	var outcome registry.ProcessLeaseClaimOutcome
	nodetest.Eventually(t, "a claim of "+id, func() (err error) {
		outcome, err = c.ClaimProcessLease(t.Context(), id, client.LocalOwner("claimant"), 60_000)
		return err
	})
	if outcome.Acquired == nil {
		t.Fatalf("%s is busy: %+v", id, outcome.Busy)
	}
	return outcome.Acquired
}

// refusals is a logger that tells of errors which say that writes are lost.
type refusals struct {
	slog.Handler
	lost chan error
}

func (r refusals) Handle(_ context.Context, record slog.Record) error {
	record.Attrs(func(a slog.Attr) bool {
		if err, ok := a.Value.Any().(error); ok && errors.Is(err, registry.ErrHistoryLost) {
			select {
			case r.lost <- err:
			default:
			}
		}
		return true
	})
	return nil
}

func (r refusals) Enabled(context.Context, slog.Level) bool { return true }

// TestHistoryLoss_StopsWorkersUntilAccepted puts two of three data folders back
// to an earlier copy. With the third one away nobody else can know.
func TestHistoryLoss_StopsWorkersUntilAccepted(t *testing.T) {
	t.Parallel()
	nodes := nodetest.Start(t, 3, nil)
	there, away, working := impatient(t, nodes), impatient(t, nodes), impatient(t, nodes)
	for i := range 8 {
		registerWork(t, dial(t, nodes), fmt.Sprint("job", i), registry.Rerunnable)
	}
	copies := t.TempDir()
	reverted := []int{0, 1}
	for _, i := range reverted {
		nodes.Stop(i)
		check(t, os.CopyFS(filepath.Join(copies, fmt.Sprint(i)), os.DirFS(nodes.Dir(i))))
	}
	for _, i := range reverted {
		nodes.StartNode(i, nodes.Dir(i))
	}

	var greatest uint64
	for i, c := range []*client.Client{there, away, working} {
		lease := claim(t, c, fmt.Sprint("job", i))
		greatest = max(greatest, lease.FencingToken)
	}
	for i := range nodes.Nodes {
		nodes.Stop(i)
	}
	for _, i := range reverted {
		check(t, os.RemoveAll(nodes.Dir(i)))
		check(t, os.CopyFS(nodes.Dir(i), os.DirFS(filepath.Join(copies, fmt.Sprint(i)))))
		nodes.StartNode(i, nodes.Dir(i))
	}
	nodes.AwaitLeader()

	// Who knows nothing of the lost writes works as always. So the state comes to the
	// revisions of the lost ones again.
	fresh := dial(t, nodes)
	if again := claim(t, fresh, "job3").FencingToken; again > greatest {
		t.Fatalf("fencing token %d was never given, so nothing is lost", again)
	}
	for i := range 20 {
		_, err := work.Submit(t.Context(), fresh, "other", nil, work.ID(fmt.Sprint("more", i)))
		check(t, err)
	}
	nodetest.Eventually(t, "a client hears of the loss", func() error {
		outcome, err := there.ClaimProcessLease(t.Context(), "job4", client.LocalOwner("there"), 60_000)
		if outcome.Acquired != nil {
			t.Fatal("a client that saw lost writes got work")
		}
		if errors.Is(err, registry.ErrHistoryLost) {
			return nil
		}
		return fmt.Errorf("not yet: %w", err)
	})
	heard := make(chan error, 1)
	worked := make(chan uint64, 100)
	startWorker(t, working, func(_ context.Context, run *work.Run, _ any) (any, error) {
		worked <- run.Lease().Lease().FencingToken
		return nil, nil
	}, work.WithLogger(slog.New(refusals{slog.DiscardHandler, heard})))
	next(t, heard, "a worker that hears of the loss")
	if _, err := there.GetProcess(t.Context(), "job4"); err != nil {
		t.Errorf("a read: %v", err)
	}
	if !findsLoss(t, fresh) {
		t.Error("the status does not say that writes are lost")
	}
	select {
	case <-worked:
		t.Fatal("a worker that saw lost writes got work")
	default:
	}

	check(t, fresh.AcceptLoss(t.Context()))
	for name, token := range map[string]uint64{
		"the worker": next(t, worked, "work for the worker"),
		"a new one":  claim(t, impatient(t, nodes), "more0").FencingToken,
		// It has made no call since the loss.
		"who was away": claim(t, away, "more1").FencingToken,
		"who heard":    claim(t, there, "more2").FencingToken,
	} {
		if token <= greatest {
			t.Errorf("%s got fencing token %d, and %d was seen", name, token, greatest)
		}
	}
	nodetest.Eventually(t, "the status says nothing of a loss", func() error {
		if findsLoss(t, fresh) {
			return errors.New("it does")
		}
		return nil
	})
	var before, after registry.AnswerInfo
	_, err := fresh.GetProcess(registry.WithAnswerInfo(t.Context(), &before), "job4")
	check(t, err)
	check(t, fresh.AcceptLoss(t.Context()))
	_, err = fresh.GetProcess(registry.WithAnswerInfo(t.Context(), &after), "job4")
	check(t, err)
	if after.Revision > before.Revision+1000 {
		t.Errorf("without a loss, accept-loss went from revision %d to %d", before.Revision, after.Revision)
	}
}

func findsLoss(t *testing.T, c *client.Client) bool {
	t.Helper()
	status, err := c.ClusterStatus(t.Context())
	check(t, err)
	for _, f := range status.Findings {
		if f.Check == "history" && f.Severity == registry.SeverityCritical {
			return true
		}
	}
	return false
}
