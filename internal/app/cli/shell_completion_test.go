package cli

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestCompletion(t *testing.T) {
	d := newDesk(t)
	for _, id := range []string{"mail-1", "mail-2", "render-1"} {
		d.register(id)
	}
	d.must("process", "complete", "mail-2", "--result", `{"type":"success","value":1}`)
	d.status = registry.ClusterStatus{Members: []registry.MemberStatus{{ID: "n1"}, {ID: "n2"}}}
	for _, test := range []struct {
		typed string
		want  []string
	}{
		{"process get ", []string{"mail-1", "render-1"}},
		{"process get r", []string{"render-1"}},
		{"job get r", []string{"render-1"}},
		{"job signal r", []string{"render-1"}},
		{"job submit ", []string{"external"}},
		{"worker run e", []string{"external"}},
		{"process get mail-1 ", nil},
		{"process wait clear m", []string{"mail-1"}},
		{"lease hold m", []string{"mail-1"}},
		{"grant transfer mail-1 r", []string{"render-1"}},
		{"process list --kind ", []string{"external"}},
		{"process list --output ", []string{"text", "json"}},
		{"cluster remove ", []string{"n1", "n2"}},
		{"completion p", []string{"powershell"}},
		{"token revoke ", nil},
	} {
		t.Run(test.typed, func(t *testing.T) {
			got := d.run(append([]string{"__complete"}, strings.Split(test.typed, " ")...)...)
			lines := strings.Split(strings.TrimSpace(got.stdout), "\n")
			if proposed := lines[:len(lines)-1]; got.code != cmdline.ExitOK || !slices.Equal(proposed, test.want) {
				t.Errorf("proposed %q, want %q; exit code %d, %s", proposed, test.want, got.code, got.stderr)
			}
		})
	}
	t.Run("the flags and variables of the line count, and the tab key never waits long", func(t *testing.T) {
		d.env["HOLDFAST_TIMEOUT"] = "1h"
		d.run("__complete", "process", "get", "--addrs", "h:1", "")
		if !slices.Equal(slices.Compact(d.dialed), []string{"h:1"}) || d.timeout > time.Second {
			t.Errorf("asked %v for %v", d.dialed, d.timeout)
		}
	})
	t.Run("each shell gets a script", func(t *testing.T) {
		for shell := range shells {
			if script := d.must("completion", shell); !strings.Contains(script, "__complete") {
				t.Errorf("%s: %q", shell, script)
			}
		}
		if got := d.run("completion", "tcsh"); got.code != cmdline.ExitUsage {
			t.Errorf("exit code %d for a shell that is not known", got.code)
		}
	})
}
