//go:build unix

package cli

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

// serviceUser is the user ID that the service runs as.
const serviceUser = 65534

// serviceDir returns an empty directory that a user other than root owns and can reach.
func serviceDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/tmp", "holdfast-service-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if os.Getuid() == 0 {
		if err := os.Chown(dir, serviceUser, serviceUser); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// TestFileOwner_RecoverAndCertAsRoot checks the ownership of real files, which requires root.
func TestFileOwner_RecoverAndCertAsRoot(t *testing.T) {
	prereqtest.Root(t)
	t.Parallel()
	backup := filepath.Join(t.TempDir(), "state.hfs") // readable only by root
	if err := cluster.WriteFile(backup, fsm.NewMachine().Snapshot().Write); err != nil {
		t.Fatal(err)
	}
	dir := serviceDir(t)
	data := filepath.Join(dir, "data")
	for _, args := range []string{
		"recover --yes --peers n1=127.0.0.1:7501 --data-dir " + data + " --from-backup " + backup,
		"recover --yes --peers n1=127.0.0.1:7501 --data-dir " + data,
		"cert init --nodes n1=127.0.0.1 --dir " + filepath.Join(dir, "certs"),
		"cert issue --node n1 --renew --dir " + filepath.Join(dir, "certs"),
	} {
		if output, err := exec.Command(binary, strings.Fields(args)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", args, err, output)
		}
	}
	files := 0
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		if owner := info.Sys().(*syscall.Stat_t); owner.Uid != serviceUser || owner.Gid != serviceUser {
			t.Errorf("%s belongs to %d:%d", path, owner.Uid, owner.Gid)
		}
		files++
		return nil
	})
	if err != nil || files < 15 {
		t.Errorf("%d files, %v", files, err)
	}
}
