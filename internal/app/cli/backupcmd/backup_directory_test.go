package backupcmd

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// newCluster returns a state whose backups are larger than positionBytes.
func newCluster(t *testing.T, id string) *fsm.Machine {
	job := registry.ProcessRegistration{ID: "job"}
	var text strings.Builder
	for text.Len() < 4*positionBytes {
		text.WriteString(rand.Text())
	}
	job.Input.Metadata = registry.JSON(`"` + text.String() + `"`)
	m := fsm.NewMachine()
	for i, body := range []fsm.Body{
		&fsm.Takeover{Proposer: "n1", ClusterID: id}, &fsm.RaiseFormat{Format: fsm.NewestFormat}, &fsm.Takeover{Proposer: "n1"}, &fsm.RegisterProcess{Registration: job},
	} {
		entry, err := fsm.EncodeEntry(fsm.Entry{Term: 1, Commands: []fsm.Command{{Body: body}}})
		if err == nil {
			_, err = m.Apply(uint64(i)+2, 1, entry)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return m
}

// save saves the backup of an hour with --keep 2, and returns it with the retained backups of lost clusters.
func save(t *testing.T, dir string, hour int, m *fsm.Machine) (file string, lost []string) {
	t.Helper()
	file = filepath.Join(dir, time.Date(2020, 1, 1, hour, 0, 0, 0, time.UTC).Format(backupName))
	if err := cluster.WriteFile(file, m.Snapshot().Write); err != nil {
		t.Fatal(err)
	}
	summary, err := summarize(file, 1<<30)
	if err == nil {
		lost, err = rotate(file, &summary, 2)
	}
	if err != nil {
		t.Fatal(err)
	}
	return file, lost
}

func TestBackupDirectory_EmptyClusterDoesNotDisplaceALostOne(t *testing.T) {
	dir, old, empty := t.TempDir(), newCluster(t, "old"), newCluster(t, "empty")
	save(t, dir, 1, old)
	last, _ := save(t, dir, 2, old)
	if newest, err := newestBackup(dir); newest != last {
		t.Errorf("before the disaster, the choice is %q: %v", newest, err)
	}

	truncated, _ := save(t, dir, 3, old)
	if err := os.Truncate(truncated, 2*positionBytes); err != nil {
		t.Fatal(err)
	}
	for hour := 4; hour <= 6; hour++ {
		if _, lost := save(t, dir, hour, empty); !slices.Equal(lost, []string{last}) {
			t.Errorf("at hour %d, the retained backup is %q", hour, lost)
		}
	}
	if files, _ := backupsIn(dir); len(files) != 3 || files[0] != last {
		t.Errorf("the backups are %v", files)
	}
	if _, err := newestBackup(dir); err == nil || !strings.Contains(err.Error(), last) {
		t.Errorf("after the disaster: %v, want an error that names %s", err, last)
	}

	if _, lost := save(t, dir, 7, newCluster(t, "empty again")); len(lost) != 2 || lost[1] != last {
		t.Errorf("after a second loss, the retained backups are %q", lost)
	}

	old.Begin(fsm.Beginning{ClusterID: "restored", Member: fsm.Member{NodeID: "n1"}, First: 1000, FromBackup: true})
	restored, lost := save(t, dir, 8, old)
	if newest, err := newestBackup(dir); newest != restored || lost != nil {
		t.Errorf("after the restore, the choice is %q (%v), and %q is retained", newest, err, lost)
	}
	if files, _ := backupsIn(dir); len(files) != 2 {
		t.Errorf("after the restore, the backups are %v", files)
	}
}

func TestBackupDirectory_RemovesTheFilesOfKilledBackups(t *testing.T) {
	dir := t.TempDir()
	partial := func(age time.Duration) string { return time.Now().UTC().Add(-age).Format(backupName) + ".123.partial" }
	retained := []string{partial(time.Hour), "other.hfs.123.partial"}
	for _, name := range append(retained, partial(maxBackupTime+time.Hour)) {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	save(t, dir, 1, newCluster(t, "c"))
	entries, _ := os.ReadDir(dir)
	var names []string
	for _, entry := range entries[1:] {
		names = append(names, entry.Name())
	}
	if !slices.Equal(names, retained) {
		t.Errorf("besides the backup, the directory has %v", names)
	}
}

func TestNewestBackup_DoesNotSkipAnIncompleteOne(t *testing.T) {
	dir, m := t.TempDir(), newCluster(t, "old")
	save(t, dir, 1, m)
	second, _ := save(t, dir, 2, m)
	if err := os.Rename(second, second+incompleteSuffix); err != nil {
		t.Fatal(err)
	}
	if newest, err := newestBackup(dir); err == nil || !strings.Contains(err.Error(), second+incompleteSuffix) {
		t.Errorf("the choice is %q: %v", newest, err)
	}
	third, _ := save(t, dir, 3, m)
	if newest, err := newestBackup(dir); newest != third {
		t.Errorf("after a complete backup, the choice is %q: %v", newest, err)
	}
}
