package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// TestBackupSave_SystemdUnitRemovesOldBackups runs the command of deploy/holdfast-backup.service against a
// real node, and checks that the documented crontab line uses the same path to the binary.
func TestBackupSave_SystemdUnitRemovesOldBackups(t *testing.T) {
	t.Parallel()
	unit, err := os.ReadFile("../../../deploy/holdfast-backup.service")
	if err != nil {
		t.Fatal(err)
	}
	const program, folder = "/usr/local/bin/holdfast", "/var/lib/holdfast-backup"
	start := regexp.MustCompile(`(?m)^ExecStart=` + program + ` (backup save ` + folder + ` --keep 48)$`).FindSubmatch(unit)
	if start == nil || !strings.Contains(string(unit), "\nStateDirectory="+filepath.Base(folder)+"\n") {
		t.Fatalf("the unit starts another command, or has another folder:\n%s", unit)
	}
	if page, err := os.ReadFile("../../../docs/operations/backup-and-restore.md"); err != nil || !regexp.MustCompile(`(?m)^15 \* \* \* \* .* `+program+` backup save `).Match(page) {
		t.Errorf("%v; the line for cron does not say where the program is", err)
	}

	paralleltest.Await(t)
	s := newSite(t, 1)
	dir := t.TempDir()
	for hour := range 50 {
		old := time.Date(2020, 1, 1, hour, 15, 0, 0, time.UTC).Format("holdfast-20060102T150405Z.hfs")
		s.check(os.WriteFile(filepath.Join(dir, old), nil, 0o600))
	}
	s.must(strings.Fields(strings.Replace(string(start[1]), folder, dir, 1))...)
	files, err := os.ReadDir(dir)
	s.check(err)
	if len(files) != 48 {
		t.Fatalf("%d backups are left", len(files))
	}
	s.must("backup", "inspect", filepath.Join(dir, files[47].Name()))
}
