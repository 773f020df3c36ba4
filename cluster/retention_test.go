package cluster

import (
	"errors"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestTheLeaderDeletesWhatHasOutlivedItsTime: also when nobody writes, so that the state's
// clock stands, and the next leader goes on with it.
func TestTheLeaderDeletesWhatHasOutlivedItsTime(t *testing.T) {
	c := newTimeCluster(t, 3)
	n := c.leader()
	c.eventually("the rule is set", func() bool {
		err := n.SetRetention(t.Context(), registry.RetentionRule{CompletedMs: registry.MinRetentionMs})
		if err != nil && !errors.Is(err, registry.ErrUnsupported) { // until the format is raised
			t.Fatal(err)
		}
		return err == nil
	})
	for _, id := range []string{"first", "second"} {
		mustRegister(t, n, id)
		if _, err := n.CompleteProcess(t.Context(), id, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil); err != nil {
			t.Fatal(err)
		}
		c.pass(registry.MinRetentionMs)
		c.eventually("it is deleted", func() bool { return n.replica.machine.Process(id) == nil })
		next := "n1"
		if n.config.ID == next {
			next = "n2"
		}
		n = c.move(n, next, false, 0)
	}
}

func TestANewLeaderSaysWhenRetentionBegins(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, 1, func(config *Config) { config.retention = time.Hour })
	status := c.leader().ownStatus()
	if wait := time.Duration(status.RetentionWaitMs) * time.Millisecond; wait <= 9*time.Hour || wait > retentionGrace*time.Hour {
		t.Errorf("retention begins in %v, want nearly %d intervals", wait, retentionGrace)
	}
}

func TestANewLeaderDeletesArchivedProcessesDuringItsPause(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	c := newTestCluster(t, 1, func(config *Config) { config.retention = 3 * time.Second })
	n, ctx := c.leader(), t.Context()
	c.eventually("the archive is registered", func() bool { return n.RegisterArchive(ctx, "a", "") == nil })
	mustRegister(t, n, "p")
	_, err := n.CompleteProcess(ctx, "p", registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil)
	page, readErr := n.ReadBacklog(ctx, registry.ArchiveCursor{}, 0)
	if err := errors.Join(err, readErr); err != nil {
		t.Fatal(err)
	}
	// The rule comes after the advance, so only the periodic pass can apply it.
	if err := errors.Join(
		n.AdvanceArchive(ctx, registry.ArchiveProgress{ID: "a", Holder: "h", Stored: page.Finishes[0].Cursor}),
		n.SetRetention(ctx, registry.RetentionRule{CompletedArchived: true}),
	); err != nil {
		t.Fatal(err)
	}
	c.eventually("it is deleted", func() bool { return n.replica.machine.Process("p") == nil })
	if n.retentionWait() == 0 {
		t.Error("it was deleted only after the pause")
	}
}
