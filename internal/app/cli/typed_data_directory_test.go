//go:build unix

package cli

import (
	"maps"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
)

// Releases took these values literally, so a node may have its data under such a name.
func TestSettings_TypoIsKeptForExistingData(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("STATE", t.TempDir())
	for _, dir := range []string{"${STATE}/n1", "~/n1", "data\r"} {
		d := newDesk(t)
		maps.Copy(d.env, serveEnv())
		maps.Copy(d.env, map[string]string{"HOLDFAST_DATA_DIR": dir, "HOLDFAST_ID": "${ID}", "HOLDFAST_PEERS": "${ID}=${HOST}:7501"})
		if got := d.run("config", "show"); got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, "HOLDFAST_DATA_DIR") {
			t.Errorf("%q without data: exit code %d, stderr %q", dir, got.code, got.stderr)
		}
		storage, err := cluster.OpenStorage(dir, "${ID}")
		if err == nil {
			err = storage.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
		got := d.run("config", "show")
		if got.code != cmdline.ExitOK || strings.Count(got.stderr, "setting looks mistyped") != 4 || !strings.Contains(got.stderr, "move that directory") {
			t.Errorf("%q with data: exit code %d, stderr %q", dir, got.code, got.stderr)
		}
		if got := d.run("config", "show", "--output", "json"); strings.Count(got.stderr, `"level":"WARN"`) != 4 {
			t.Errorf("%q with --output json: stderr %q", dir, got.stderr)
		}
		if got := served(t, d); got.DataDir != dir || got.ID != "${ID}" {
			t.Errorf("%q: node %q starts in %q", dir, got.ID, got.DataDir)
		}
	}
	// A stray directory named ~ is no reason to put more into it, unlike a parent with an odd name.
	for dir, want := range map[string]int{"~/certs": cmdline.ExitUsage, "${STATE}/certs": cmdline.ExitOK} {
		if got := newDesk(t).run("cert", "init", "--nodes", "n1=localhost", "--dir", dir); got.code != want {
			t.Errorf("%s: exit code %d, stderr %q", dir, got.code, got.stderr)
		}
	}
}
