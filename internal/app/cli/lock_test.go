package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

const lockName, longerName = "locks/shard-1", "locks/shard-10"

func newDeskWithLocks(t *testing.T) *desk {
	d := newDesk(t)
	d.registerLock(lockName)
	d.registerLock(longerName)
	return d
}

func (d *desk) registerLock(name string) {
	if _, err := d.RegisterProcess(d.t.Context(), rules.MarkedLockRegistration(name, "")); err != nil {
		d.t.Fatal(err)
	}
}

func TestLeaseRelease_ForceNamesTheEvictedHolder(t *testing.T) {
	d := newDeskWithLocks(t)
	lease := d.claim(lockName, "host-a")
	d.sees("lease release --force "+lockName, `its holder "host-a" may keep acting`, ui.Time(lease.ExpiresAtMs))
	if text := d.must("lease", "release", "--force", lockName); strings.Contains(text, "holder") {
		t.Errorf("a free lock has no holder: %s", text)
	}

	d.claim(lockName, "host-b")
	d.sees("lease release --force --output json "+lockName, `"evicted":{"owner_id":"host-b","expires_at_epoch_ms":`)
}

func TestSemaphore_CommandsNameItsSlots(t *testing.T) {
	d := newDesk(t)
	_, err := d.AcquireLock(t.Context(), registry.LockRequest{Name: "gpus", Owner: single("host-a"), TTLMs: 30_000, Register: true, Slots: 2})
	for _, command := range []string{"lease release --force gpus", "lock list gpus"} {
		if got := d.run(strings.Fields(command)...); err != nil || got.code != cmdline.ExitOK || !strings.Contains(got.stderr, `"gpus/slot-0"`) {
			t.Errorf("%s: %+v, %v", command, got, err)
		}
	}
}

func TestLeaseClaim_NamesTheCureForACanceledLock(t *testing.T) {
	d := newDeskWithLocks(t)
	d.must("process", "cancel", "--force", lockName)
	d.nowMs += uint64(time.Second.Milliseconds())
	rejected := d.run("lease", "claim", lockName, "--owner", "host-a", "--ttl", "1m")
	_, cure, found := strings.Cut(rejected.stderr, "holdfast process prune")
	if rejected.code == cmdline.ExitOK || !found {
		t.Fatalf("the claim returned %+v", rejected)
	}
	cure, _, _ = strings.Cut(cure, "\n")
	d.sees("process prune --yes" + cure)
	d.registerLock(lockName)
	d.claim(lockName, "host-a")
	d.claim(longerName, "host-a")
}

func TestLeaseClaim_AdvisesNoPruneOfALiveLease(t *testing.T) {
	d := newDeskWithLocks(t)
	lease := d.claim(lockName, "host-b")
	retired := registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("null")}
	if _, err := d.CompleteProcess(t.Context(), lockName, retired, lease.Fence()); err != nil {
		t.Fatal(err)
	}
	advice := d.run("lease", "claim", lockName, "--owner", "host-a", "--ttl", "1m").stderr
	if strings.Contains(advice, "prune") || !strings.Contains(advice, "stop its last holder") {
		t.Errorf("the advice is: %s", advice)
	}
}
