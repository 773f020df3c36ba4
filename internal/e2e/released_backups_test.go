//go:build unix && slow

package e2e_test

import (
	"encoding/json"
	"io/fs"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
)

// restoreBackup serves a backup on a new node.
func restoreBackup(t *testing.T, backup string) *restoreSite {
	t.Helper()
	s := newRestoreSite(t)
	s.recover("--from-backup " + backup)
	return s
}

// The new cluster holds all jobs, has no leases of them, and its fencing tokens exceed those of the old one.
func TestStoredData_BackupsBeginANewCluster(t *testing.T) {
	eachRelease(t, func(t *testing.T, files fs.FS, known told) {
		s := restoreBackup(t, extractFile(t, files, backupFile))
		_, err := s.client.RegisterProcess(t.Context(), note("new"))
		s.must(err)
		s.dispatches()
		s.run("job release --held new")
		s.dispatches("new")
		s.run("limit resume " + rules.HoldKey)
		if held, err := claimOne(t.Context(), s.client, "held"); err != nil || held.Lease.FencingToken <= known.Lease.FencingToken {
			t.Errorf("%+v, %v", held, err)
		}
	})
}

// TestStoredData_WrappedAndPlainBackups opens both forms of one state: the wrapper that an older CLI has
// saved, and the snapshot that the release's own CLI has saved.
func TestStoredData_WrappedAndPlainBackups(t *testing.T) {
	t.Parallel()
	for _, r := range []release.Release{release.V0_3, release.V0_4, release.V0_5, release.V0_6, release.V0_7} {
		for _, name := range []string{"wrapped.hfs", "plain.hfs"} {
			t.Run(r.Version+"/"+name, func(t *testing.T) {
				t.Parallel()
				files := openFixture(t, r.Name()+".backups.zip")
				backup := extractFile(t, files, name)
				recorded, err := fs.ReadFile(files, "inspect.json")
				noError(t, err)
				want := parseBackupReport(t, string(recorded))
				got := parseBackupReport(t, commandLine{T: t}.must("backup", "inspect", backup, "--output", "json"))
				if got != want || want.Events == 0 || want.Format != r.Format {
					t.Errorf("the backup has %+v, and the release reported %+v", got, want)
				}

				s := restoreBackup(t, backup)
				if result := awaitResult[string](t, s.client, "finished-child"); result != "early" {
					t.Errorf("the restored job has the result %q", result)
				}
			})
		}
	}
}

// backupReport is a part of what `backup inspect` prints.
type backupReport struct {
	Processes, Events uint64
	Format            uint32
}

func parseBackupReport(t *testing.T, text string) (report backupReport) {
	t.Helper()
	noError(t, json.Unmarshal([]byte(text), &report))
	return report
}
