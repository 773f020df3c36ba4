package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestRetentionSet_WhenFullAfter(t *testing.T) {
	d := newDesk(t)
	wantRule := func(want string) {
		t.Helper()
		if got := d.must("retention", "list", "--output", "json"); got != "["+want+"]\n" {
			t.Errorf("the rules are %s, want %s", got, want)
		}
	}
	if got := d.must("retention", "set", "--completed", "24h", "--when-full-after", "1h"); !strings.Contains(got, "when full, deleted after 1h0m0s") {
		t.Errorf("the command prints\n%s", got)
	}
	// A write that omits the field keeps the stored value.
	if err := d.SetRetention(t.Context(), registry.RetentionRule{CompletedMs: 2 * hour}); err != nil {
		t.Fatal(err)
	}
	wantRule(`{"completed_ms":7200000,"when_full_after_ms":3600000}`)
	d.must("retention", "set", "--completed", "2h")
	wantRule(`{"completed_ms":7200000}`)

	for _, wrong := range []string{"-1h", "59s", "2h", "soon"} {
		got := d.run("retention", "set", "--completed", "2h", "--when-full-after="+wrong)
		if got.code != cmdline.ExitUsage || !strings.Contains(got.stderr, "--when-full-after") {
			t.Errorf("%s: exit code %d, stderr %q", wrong, got.code, got.stderr)
		}
	}
}
