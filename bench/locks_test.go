package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestAShortComparisonOfLocks(t *testing.T) {
	var out strings.Builder
	o := lockOptions{
		comparisonOptions: comparisonOptions{disks: []string{os.TempDir()}, only: []string{"holdfast", "etcd"}, rounds: 1},
		loads:             lockLoadNames(), time: 200 * time.Millisecond, waiters: 20, profiles: t.TempDir(),
	}
	if err := compareLocks(t.Context(), &o, &out); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"| Holdfast / etcd |", "| handover after a wait of 300ms", "| fewest turns |", "grants/s |", "pairs/s |",
		"### 20 waiters", "| draining: log entries for each handover |", "| processes or keys | 0 (0 to 0) | 0 (0 to 0) |",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the tables lack %q:\n%s", want, out.String())
		}
	}
	for _, name := range []string{"contention-1-leader.pprof", "contention-1-clients.pprof"} {
		if profile, err := os.ReadFile(filepath.Join(o.profiles, name)); len(profile) == 0 {
			t.Errorf("%s is empty or missing: %v", name, err)
		}
	}
}

// faultyLocker grants the lock at once, with this fencing token.
type faultyLocker uint64

func (faultyLocker) Close() error { return nil }

func (l faultyLocker) Lock(context.Context, string, bool) (lockGrant, error) {
	return lockGrant{fencingToken: uint64(l), release: func(context.Context) error { return nil }}, nil
}

func TestLockTrial_DetectsTwoHolders(t *testing.T) {
	var trial lockTrial
	err := trial.hold(t.Context(), faultyLocker(1), func() error { return trial.hold(t.Context(), faultyLocker(2), yield) })
	if err == nil || !strings.Contains(err.Error(), "two holders") {
		t.Errorf("got %v, want an error about two holders", err)
	}
}

func TestLockTrial_DetectsARepeatedToken(t *testing.T) {
	var trial lockTrial
	if err := trial.hold(t.Context(), faultyLocker(7), yield); err != nil {
		t.Fatal(err)
	}
	err := trial.hold(t.Context(), faultyLocker(7), yield)
	if err == nil || !strings.Contains(err.Error(), "token 7 after 7") {
		t.Errorf("got %v, want an error about the token", err)
	}
}
