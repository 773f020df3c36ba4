package cli

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/registry"
)

// SaveBackup of the fake cluster sends its backup in two parts.
func (f *fakeAdmin) SaveBackup(_ context.Context, receive func(registry.BackupPart) error) error {
	half := len(f.backup) / 2
	if err := receive(registry.BackupPart{Data: f.backup[:half]}); err != nil {
		return err
	}
	return receive(registry.BackupPart{Data: f.backup[half:]})
}

// MendClock of the fake cluster finds nothing to mend.
func (f *fakeAdmin) MendClock(context.Context) error { return nil }

func TestBackupCommands(t *testing.T) {
	d := newDesk(t)
	var whole bytes.Buffer
	if err := fsm.NewMachine().Snapshot().Write(&whole); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	path := filepath.Join(dir, "state.hfs")

	t.Run("a whole backup gets its name, and can be inspected", func(t *testing.T) {
		d.backup = whole.Bytes()
		saved := decode[backupReport](t, d.must("backup", "save", path, "--output", "json"))
		found := decode[backupReport](t, d.must("backup", "inspect", path, "--output", "json"))
		if saved != found || saved.Bytes != int64(whole.Len()) || saved.File != path {
			t.Errorf("saved %+v, found %+v", saved, found)
		}
	})
	t.Run("one that arrives damaged leaves the older file as it was", func(t *testing.T) {
		damaged := bytes.Clone(whole.Bytes())
		damaged[len(damaged)/2] ^= 1
		for _, d.backup = range [][]byte{damaged, whole.Bytes()[:whole.Len()-3]} {
			if got := d.run("backup", "save", path); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "corrupt") {
				t.Errorf("exit code %d: %s", got.code, got.stderr)
			}
		}
		if content, err := os.ReadFile(path); err != nil || !bytes.Equal(content, whole.Bytes()) {
			t.Errorf("the older file was changed (%v)", err)
		}
		if files, _ := os.ReadDir(dir); len(files) != 1 {
			t.Errorf("left behind: %v", files)
		}
	})
	t.Run("a folder keeps the newest ones, and what is no backup", func(t *testing.T) {
		d.backup = whole.Bytes()
		folder := t.TempDir()
		for _, name := range []string{"holdfast-20200101T000000Z.hfs", "holdfast-20200102T000000Z.hfs", "holdfast-99990101T000000Z.hfs", "a-note"} {
			if err := os.WriteFile(filepath.Join(folder, name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		saved := decode[backupReport](t, d.must("backup", "save", folder, "--keep", "2", "--output", "json"))
		var left []string
		files, _ := os.ReadDir(folder)
		for _, file := range files {
			left = append(left, file.Name())
		}
		if want := []string{"a-note", filepath.Base(saved.File), "holdfast-99990101T000000Z.hfs"}; !slices.Equal(left, want) {
			t.Errorf("left %v, want %v", left, want)
		}
	})
	t.Run("stdout gets the bytes and nothing else", func(t *testing.T) {
		d.backup = whole.Bytes()
		got := d.run("backup", "save", "-")
		if got.code != cmdline.ExitOK || got.stdout != whole.String() || !strings.Contains(got.stderr, "saved 0 process") {
			t.Errorf("exit code %d, %d bytes, stderr %q", got.code, len(got.stdout), got.stderr)
		}
	})
	t.Run("another file is no backup", func(t *testing.T) {
		if got := d.runWith("hello, this is no backup", "backup", "inspect", "-"); got.code != cmdline.ExitError || !strings.Contains(got.stderr, "not a complete backup") {
			t.Errorf("exit code %d: %s", got.code, got.stderr)
		}
	})
}
