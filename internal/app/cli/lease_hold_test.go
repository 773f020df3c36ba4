//go:build unix

package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestLeaseHold runs real commands under leases of a registry in memory.
func TestLeaseHold(t *testing.T) {
	hold := func(d *desk, flags, script string) outcome {
		d.unattended = true
		args := append([]string{"lease", "hold", "p"}, strings.Fields(flags)...)
		return d.run(append(args, "--", "sh", "-c", script)...)
	}
	t.Run("passes the lease on and releases it", func(t *testing.T) {
		d := newDesk(t)
		d.register("p")
		got := hold(d, "--owner me --addrs a:1,b:2 --tls-ca ca --tls-cert c --tls-key k --token-file t",
			`echo $HOLDFAST_PROCESS_ID $HOLDFAST_FENCING_TOKEN ${#HOLDFAST_LEASE_TOKEN} $HOLDFAST_ADDRS $HOLDFAST_TLS_CA $HOLDFAST_TLS_CERT $HOLDFAST_TLS_KEY $HOLDFAST_TOKEN_FILE; echo aside >&2`)
		if got.code != cmdline.ExitOK || got.stdout != "p 1 32 a:1,b:2 ca c k t\n" || got.stderr != "aside\n" {
			t.Errorf("%+v", got)
		}
		if lease, err := d.GetProcessLease(t.Context(), "p"); err != nil || lease != nil {
			t.Errorf("left behind: %+v, %v", lease, err)
		}
		if next := d.claim("p", "next"); next.FencingToken != 2 {
			t.Errorf("fencing token %d", next.FencingToken)
		}
	})
	t.Run("reads stdin for the command", func(t *testing.T) {
		d := newDesk(t)
		d.register("p")
		d.unattended = true
		if got := d.runWith("in\n", "lease", "hold", "p", "--", "cat"); got.code != cmdline.ExitOK || got.stdout != "in\n" {
			t.Errorf("%+v", got)
		}
	})
	t.Run("ends with the command's exit code", func(t *testing.T) {
		for script, code := range map[string]int{"exit 7": 7, "exit 3": 3, "kill -9 $$": 137, "kill -TERM $$": 143} {
			d := newDesk(t)
			d.register("p")
			if got := hold(d, "", script); got.code != code || got.stderr != "" {
				t.Errorf("%s: %+v", script, got)
			}
			if lease, _ := d.GetProcessLease(t.Context(), "p"); lease != nil {
				t.Errorf("%s: the lease was not released", script)
			}
		}
	})
	t.Run("ends with one and releases when there is no such command", func(t *testing.T) {
		d := newDesk(t)
		d.register("p")
		got := d.run("lease", "hold", "p", "--", "/no/such/command")
		if got.code != cmdline.ExitError || !strings.Contains(got.stderr, "/no/such/command") {
			t.Errorf("%+v", got)
		}
		if lease, _ := d.GetProcessLease(t.Context(), "p"); lease != nil {
			t.Error("the lease was not released")
		}
	})
	t.Run("runs nothing when the lease is held", func(t *testing.T) {
		d := newDesk(t)
		d.register("p")
		holder := d.claim("p", "other")
		got := hold(d, "", "echo ran")
		if got.code != cmdline.ExitBusy || got.stdout != "" || !strings.Contains(got.stderr, `"other"`) {
			t.Errorf("%+v", got)
		}
		got = hold(d, "--output json", "echo ran")
		if outcome := decode[registry.ProcessLeaseClaimOutcome](t, got.stderr); got.code != cmdline.ExitBusy || got.stdout != "" || outcome.Busy == nil || *outcome.Busy != holder {
			t.Errorf("%+v", got)
		}
	})
	t.Run("waits for the lease on request, as an owner without liveness", func(t *testing.T) {
		d := newDesk(t)
		d.register("p")
		d.claim("p", "other")
		server := &releasedForWaiter{desk: d}
		d.server = server
		got := hold(d, "--wait --owner me --incarnation i", "echo $HOLDFAST_FENCING_TOKEN")
		if got.code != cmdline.ExitOK || got.stdout != "2\n" || !strings.Contains(got.stderr, `"other" holds`) {
			t.Errorf("%+v", got)
		}
		if server.claimant != (registry.LeaseOwnerIdentity{OwnerID: "me", IncarnationID: "i"}) {
			t.Errorf("claimed as %+v", server.claimant)
		}
	})
	t.Run("limits the wait on request", func(t *testing.T) {
		d := newDesk(t)
		d.register("p")
		d.claim("p", "other")
		for _, flags := range []string{"--max-wait 0s", "--max-wait 20ms", "--temporary"} {
			if got := hold(d, flags, "echo ran"); got.code != cmdline.ExitBusy || got.stdout != "" || !strings.Contains(got.stderr, `"other"`) {
				t.Errorf("%s: %+v", flags, got)
			}
		}
	})
	t.Run("creates a temporary lock, a lock of a kind, or a slot", func(t *testing.T) {
		d := newDesk(t)
		hold(d, "--temporary --kind billing", "exit 0")
		hold(d, "--slots 2 --permanent", "exit 0")
		d.claim("p/slot-0", "other")
		if got := hold(d, "--slots 2", "echo $HOLDFAST_SLOT $HOLDFAST_PROCESS_ID"); got.stdout != "1 p/slot-1\n" {
			t.Errorf("%+v", got)
		}
		page, err := d.ListLocks(t.Context(), registry.LockFilter{}, registry.PageRequest{})
		if err != nil || len(page.Items) != 3 || !page.Items[0].Temporary || page.Items[0].Kind != "billing" || page.Items[1].Temporary || !page.Items[2].Temporary {
			t.Errorf("the locks are %+v, %v", page.Items, err)
		}
		for _, flags := range []string{"--slots 0", "--slots 257", "--max-wait -1s", "--temporary --permanent"} {
			if got := hold(d, flags, "echo ran"); got.code != cmdline.ExitUsage {
				t.Errorf("%s: %+v", flags, got)
			}
		}
	})
	t.Run("creates a temporary lock unless told otherwise", func(t *testing.T) {
		for flags, want := range map[string]bool{"--register": true, "--register --wait": true, "--kind billing": true, "--permanent": false} {
			d := newDesk(t)
			hold(d, flags, "exit 0")
			page, err := d.ListLocks(t.Context(), registry.LockFilter{}, registry.PageRequest{})
			if err != nil || len(page.Items) != 1 || page.Items[0].Temporary != want {
				t.Errorf("%s: the locks are %+v, %v", flags, page.Items, err)
			}
		}
	})
	t.Run("holds the lease of a job", func(t *testing.T) {
		d := newDesk(t)
		d.must("job", "submit", "render", "--id", "p")
		if got := hold(d, "", "echo $HOLDFAST_PROCESS_ID"); got.code != cmdline.ExitOK || got.stdout != "p\n" {
			t.Errorf("%+v", got)
		}
	})
	t.Run("keeps waiting after a late grant that it cannot renew", func(t *testing.T) {
		d := newDesk(t)
		d.server = &grantsLate{desk: d}
		if got := hold(d, "--register --wait", "echo ran"); got.code != cmdline.ExitOK || got.stdout != "ran\n" || !strings.Contains(got.stderr, "still waiting") {
			t.Errorf("%+v", got)
		}
	})
	t.Run("reports a loss that it notices only after the command has exited", func(t *testing.T) {
		d := newDesk(t)
		d.register("p")
		file := filepath.Join(t.TempDir(), "suspended")
		d.server = jumpingLeaseClock{d, file}
		if got := hold(d, "", "echo > "+file); got.code != cmdline.ExitLost || !strings.Contains(got.stderr, "may have expired") {
			t.Errorf("%+v", got)
		}
	})
	t.Run("registers a name on request, once", func(t *testing.T) {
		d := newDesk(t)
		if got := hold(d, "", "echo ran"); got.code != cmdline.ExitError || got.stdout != "" || !strings.Contains(got.stderr, "--register") {
			t.Errorf("without --register: %+v", got)
		}
		for _, token := range []string{"1\n", "2\n"} {
			if got := hold(d, "--register", "echo $HOLDFAST_FENCING_TOKEN"); got.code != cmdline.ExitOK || got.stdout != token {
				t.Errorf("%+v", got)
			}
		}
		if next, err := d.ClaimNext(t.Context(), registry.ClaimNextRequest{Owner: single("worker"), TTLMs: 1000, Limit: 1}); err != nil || len(next) > 0 {
			t.Errorf("a worker was handed %+v, %v", next, err)
		}
	})
	t.Run("takes a process that is registered as it is", func(t *testing.T) {
		d := newDesk(t)
		d.register("p")
		before := d.must("process", "get", "p")
		if got := hold(d, "--register", "exit 0"); got.code != cmdline.ExitOK || d.must("process", "get", "p") != before {
			t.Errorf("%+v", got)
		}
	})
	t.Run("gets the lease of its own incarnation back", func(t *testing.T) {
		d := newDesk(t)
		d.register("p")
		d.must("lease", "claim", "p", "--owner", "me", "--incarnation", "i", "--ttl", "30s")
		if got := hold(d, "--owner me --incarnation i", "echo $HOLDFAST_FENCING_TOKEN"); got.code != cmdline.ExitOK || got.stdout != "1\n" {
			t.Errorf("%+v", got)
		}
	})
	t.Run("ends the command and all it started when the lease is another's", func(t *testing.T) {
		d := newDesk(t)
		d.register("p")
		ready := filepath.Join(t.TempDir(), "ready")
		taken := make(chan error, 1)
		// The lease must not expire before the command has started.
		clock := &heldLeaseClock{desk: d}
		d.server = clock
		go func() {
			taken <- d.takeOver(ready)
			clock.started.Store(new(time.Now()))
		}()
		began := time.Now()
		// Neither the shell nor what it waits for ends by SIGTERM. As long as one
		// of them has the command's stdout, the command has not ended.
		const long = 30 * time.Second
		got := hold(d, "--ttl 3s", fmt.Sprintf(`trap "" TERM; sleep %[1]d & echo > %[2]s; wait; sleep %[1]d`, int(long.Seconds()), ready))
		if err := <-taken; err != nil {
			t.Fatal(err)
		}
		if got.code != cmdline.ExitLost || !strings.Contains(got.stderr, "p") || time.Since(began) > long/2 {
			t.Errorf("%+v after %v", got, time.Since(began))
		}
		lease, err := d.GetProcessLease(t.Context(), "p")
		if err != nil || lease == nil || lease.Owner.OwnerID != "thief" {
			t.Errorf("the next owner's lease is %+v, %v", lease, err)
		}
	})
}

// releasedForWaiter is a desk that releases a lease once a waiter has seen it.
type releasedForWaiter struct {
	*desk
	claimant registry.LeaseOwnerIdentity
}

func (r *releasedForWaiter) AcquireLock(ctx context.Context, request registry.LockRequest) (registry.LockOutcome, error) {
	r.claimant = request.Owner
	outcome, err := r.desk.AcquireLock(ctx, request)
	if lease := outcome.Holder; lease != nil {
		err = r.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken})
	}
	return outcome, err
}

// grantsLate is a desk whose first grant takes 20 s, and whose first renewal fails.
type grantsLate struct {
	*desk
	granted, renewed atomic.Bool
}

func (g *grantsLate) LeaseClock() time.Duration {
	if g.granted.Load() {
		return 20 * time.Second
	}
	return 0
}

func (g *grantsLate) AcquireLock(ctx context.Context, request registry.LockRequest) (registry.LockOutcome, error) {
	g.granted.Store(true)
	return g.desk.AcquireLock(ctx, request)
}

func (g *grantsLate) RenewProcessLease(ctx context.Context, lease registry.ProcessLease, ttlMs uint64) (registry.ProcessLease, error) {
	if !g.renewed.Swap(true) {
		return registry.ProcessLease{}, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "an election is in progress")
	}
	return g.desk.RenewProcessLease(ctx, lease, ttlMs)
}

// jumpingLeaseClock is a desk whose leases age by an hour when a file appears.
type jumpingLeaseClock struct {
	*desk
	file string
}

func (c jumpingLeaseClock) LeaseClock() time.Duration {
	if _, err := os.Stat(c.file); err != nil {
		return 0
	}
	return time.Hour
}

// heldLeaseClock is a desk whose leases do not age until started is set.
type heldLeaseClock struct {
	*desk
	started atomic.Pointer[time.Time]
}

func (c *heldLeaseClock) LeaseClock() time.Duration {
	if started := c.started.Load(); started != nil {
		return time.Since(*started)
	}
	return 0
}

// takeOver gives the lease of p to another owner, behind its holder's back, as
// soon as a file is there.
func (d *desk) takeOver(file string) error {
	for deadline := time.Now().Add(nodetest.Patience); ; time.Sleep(5 * time.Millisecond) {
		if _, err := os.Stat(file); err == nil {
			break
		} else if time.Now().After(deadline) {
			return err
		}
	}
	lease, err := d.GetProcessLease(d.t.Context(), "p")
	if err != nil {
		return err
	}
	if err := d.CompleteProcessLease(d.t.Context(), registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: lease.LeaseToken}); err != nil {
		return err
	}
	_, err = d.ClaimProcessLease(d.t.Context(), "p", single("thief"), 30_000)
	return err
}
