//go:build slow

package cli

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/registry"
)

// drill records what was acknowledged to workers before the cluster was lost.
type drill struct {
	mu sync.Mutex
	// revisions maps each process to the revision at which its registration was acknowledged.
	revisions map[string]uint64
	// tokens maps each fencing token to its process, and leases each process to its last lease.
	tokens map[uint64]string
	leases map[string]registry.ProcessLease
}

// work registers and claims processes until ctx is canceled, and sends on told after each one.
func (d *drill) work(ctx context.Context, c *client.Client, worker int, told chan<- struct{}) {
	for i := 0; ctx.Err() == nil; i++ {
		id := fmt.Sprintf("w%d-%04d", worker, i)
		var answer registry.AnswerInfo
		if _, err := c.RegisterProcess(registry.WithAnswerInfo(ctx, &answer), drillProcess(id)); err != nil {
			continue
		}
		d.mu.Lock()
		d.revisions[id] = answer.Revision
		d.mu.Unlock()
		if err := d.claim(ctx, c, id); err != nil && ctx.Err() == nil {
			continue
		}
		select {
		case told <- struct{}{}:
		case <-ctx.Done():
		}
	}
}

func drillProcess(id string) registry.ProcessRegistration {
	return registry.ProcessRegistration{ID: id, Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "drill"},
		Input: registry.ProcessInput{Kind: registry.InputExternal}}
}

// claim acquires a lease, and checks that its fencing token has never been issued before.
func (d *drill) claim(ctx context.Context, c *client.Client, id string) error {
	outcome, err := c.ClaimProcessLease(ctx, id, registry.LeaseOwnerIdentity{OwnerID: "worker", IncarnationID: id}, 60_000)
	if err != nil {
		return err
	}
	if outcome.Acquired == nil {
		return fmt.Errorf("%s is leased: %+v", id, outcome.Busy)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	token := outcome.Acquired.FencingToken
	if before, given := d.tokens[token]; given {
		return fmt.Errorf("%s got the fencing token %d, which %s had before", id, token, before)
	}
	d.tokens[token], d.leases[id] = id, *outcome.Acquired
	return nil
}

func (d *drill) lastToken() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Max(slices.Collect(maps.Keys(d.tokens)))
}

// TestRecover_FromBackupAfterTotalLoss: a backup is taken under load, all nodes are
// destroyed, and the cluster is restored on one node and grown to three.
func TestRecover_FromBackupAfterTotalLoss(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	began := time.Now()
	s := newSite(t, 3)
	d := &drill{revisions: map[string]uint64{}, tokens: map[uint64]string{}, leases: map[string]registry.ProcessLease{}}
	working, stop := context.WithCancel(t.Context())
	defer stop()
	var workers sync.WaitGroup
	told := make(chan struct{})
	const atWork = 4
	for worker := range atWork {
		workers.Go(func() { d.work(working, s.client, worker, told) })
	}
	await := func(n int) {
		t.Helper()
		for range n {
			select {
			case <-told:
			case <-time.After(nodetest.Patience):
				t.Fatal("the workers stand still")
			}
		}
	}
	await(40)
	feed := s.client.WatchChanges(registry.ChangeCursor{})
	defer feed.Close()
	place, err := feed.Begin(t.Context())
	s.check(err)
	s.must("token", "create", "--name", "mailer", "--role", "app")
	saving := make(chan outcome, 1)
	file := filepath.Join(t.TempDir(), "state.hfs")
	go func() { saving <- s.run("backup", "save", file) }()
	var saved backupReport
	for saved.Revision == 0 {
		select {
		case got := <-saving:
			if got.code != cmdline.ExitOK {
				t.Fatal(got.stderr)
			}
			saved = decode[backupReport](t, got.stdout)
		case <-told:
		}
	}
	// Wait until the calls in flight at the time of the snapshot have returned, and until enough
	// tokens have been issued that continuing from the backup would repeat some.
	for d.lastToken() <= saved.Revision+atWork {
		await(atWork)
	}

	lostAt := time.Now()
	for _, n := range s.cluster.Nodes() {
		s.check(n.Kill())
		s.check(os.RemoveAll(n.DataDir))
	}
	stop()
	workers.Wait()

	first := s.cluster.Node(0)
	begun := decode[recovered](t, s.must("recover", "--data-dir", first.DataDir, "--peers", first.ID+"="+first.Addr, "--from-backup", file, "--yes"))
	if len(begun.VoidTokens) != 1 || begun.VoidTokens[0].Name != "mailer" {
		t.Errorf("it does not say that a token has to be made anew: %+v", begun)
	}
	s.check(first.Start())
	s.check(first.AwaitReady(t.Context()))
	for range 2 {
		n, err := s.cluster.Join()
		s.check(err)
		s.must("cluster", "add", "--id", n.ID, "--addr", n.Addr, "--timeout", "30s")
	}
	s.must("cluster", "status", "--verify")
	t.Logf("the cluster has three nodes again %v after the loss of all", time.Since(lostAt).Round(time.Millisecond))
	c, err := client.Dial(s.cluster.Addrs(), client.WithAttemptTimeout(2*time.Second))
	s.check(err)
	defer c.Close()

	late := c.WatchChanges(place)
	defer late.Close()
	if change, err := late.Next(t.Context()); registry.CodeOf(err) != registry.CodeCompacted {
		t.Errorf("a reader of the lost cluster's changes goes on with %+v, %v", change, err)
	}
	there := make(map[string]bool)
	for record, err := range registry.Each(t.Context(), func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return c.ListProcesses(ctx, registry.ProcessListFilter{}, page)
	}) {
		s.check(err)
		there[record.ID] = true
		if revision := d.revisions[record.ID]; revision == 0 || revision > saved.Revision {
			t.Errorf("%s is there, registered at revision %d; the backup is of revision %d", record.ID, revision, saved.Revision)
		}
	}
	lost := 0
	for id, revision := range d.revisions {
		if revision > saved.Revision {
			lost++
		} else if !there[id] {
			t.Errorf("%s was acknowledged at revision %d, is not there, and the backup is of revision %d", id, revision, saved.Revision)
		}
	}
	if len(there) < 30 || lost < atWork {
		t.Errorf("%d processes are there and %d came after the backup: too few to show anything", len(there), lost)
	}
	for id := range there {
		if lease, had := d.leases[id]; had {
			if _, err := c.RenewProcessLease(t.Context(), lease, 60_000); registry.CodeOf(err) != registry.CodeLeaseExpired {
				t.Fatalf("an owner of before renews the lease of %s: %v", id, err)
			}
		}
		s.check(d.claim(t.Context(), c, id))
	}
	t.Logf("%d processes restored, %d came after the backup, %d fencing tokens, in %v", len(there), lost, len(d.tokens), time.Since(began).Round(time.Millisecond))
}

func TestRecover_ABackupIsNotRestoredBesideItsCluster(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	addr, backup := s.cluster.Node(0).Addr, filepath.Join(t.TempDir(), "state.hfs")
	s.must("backup", "save", backup)
	restore := func(flags ...string) outcome {
		return s.run(append([]string{"recover", "--data-dir", t.TempDir(), "--peers", "n1=127.0.0.1:1", "--from-backup", backup, "--yes"}, flags...)...)
	}
	if got := restore(); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "still running at "+addr) || !strings.Contains(got.stderr, "drill") {
		t.Errorf("beside the cluster: %+v", got)
	}
	got := restore("--force")
	if got.code != cmdline.ExitOK || !strings.Contains(got.stdout, `"may_be_running":["`+addr+`"]`) || !strings.Contains(got.stderr, `"level":"WARN"`) {
		t.Errorf("with --force: %+v", got)
	}
	if got := restore("--addrs", nodetest.FreeAddrs(t, 1)[0]); got.code != cmdline.ExitOK || got.stderr != "" {
		t.Errorf("a drill with an address of its own: %+v", got)
	}
}
