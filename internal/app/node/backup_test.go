package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestABackupIsTheStateAtOneRevision: whatever was acked before it is in it, and
// writes go on while it is sent.
func TestABackupIsTheStateAtOneRevision(t *testing.T) {
	t.Parallel()
	cluster := nodetest.StartWithFixedLeader(t, 3, nil)
	c := mustClient(t, cluster.Addrs())
	follower := (cluster.AwaitLeader() + 1) % 3
	asked := mustClient(t, []string{cluster.Peers[follower].Addr})
	for i := range 20 {
		if _, err := c.RegisterProcess(t.Context(), registration(fmt.Sprintf("before-%02d", i))); err != nil {
			t.Fatal(err)
		}
	}

	// Whoever is asked knows the backups of all.
	noBackup := func() bool {
		status, err := c.ClusterStatus(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return slices.ContainsFunc(status.Findings, func(f registry.Finding) bool { return f.Check == "backup" })
	}
	if !noBackup() {
		t.Error("there was no backup yet, and the status does not say so")
	}

	var file bytes.Buffer
	var last registry.BackupPart
	err := asked.SaveBackup(t.Context(), func(part registry.BackupPart) error {
		file.Write(part.Data)
		last = part
		_, err := c.RegisterProcess(t.Context(), registration(fmt.Sprintf("during-%02d", file.Len())))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if noBackup() {
		t.Error("the status does not know of the backup")
	}
	restored := fsm.NewMachine()
	if err := restored.Restore(&file); err != nil {
		t.Fatal(err)
	}
	for i := range 20 {
		if id := fmt.Sprintf("before-%02d", i); restored.Process(id) == nil {
			t.Errorf("%s was acked before the backup and is not in it", id)
		}
	}
	restored.Read(func(v fsm.View) {
		if counts := v.Counts(); counts.Processes != 20 || last.Processes != 20 || last.AllProcesses != 20 {
			t.Errorf("%d processes are in it, told were %d of %d", counts.Processes, last.Processes, last.AllProcesses)
		}
	})

	t.Run("who receives it may end it", func(t *testing.T) {
		full := errors.New("disk full")
		if err := asked.SaveBackup(t.Context(), func(registry.BackupPart) error { return full }); err != full {
			t.Errorf("got %v", err)
		}
	})
	t.Run("a node sends two at a time", func(t *testing.T) {
		node := cluster.Nodes[follower]
		err := node.SaveBackup(t.Context(), func(registry.BackupPart) error {
			return node.SaveBackup(t.Context(), func(registry.BackupPart) error {
				return node.SaveBackup(t.Context(), func(registry.BackupPart) error { return nil })
			})
		})
		if registry.CodeOf(err) != registry.CodeOverloaded {
			t.Errorf("the third one got %v", err)
		}
		if err := node.SaveBackup(t.Context(), func(registry.BackupPart) error { return nil }); err != nil {
			t.Errorf("afterwards: %v", err)
		}
	})
}
